
// Asks the simulator in a worker. pack.py defines WORKER, its script, and MODULE.
const workerUrl = URL.createObjectURL(new Blob([WORKER], { type: "text/javascript" }));

// One question is in flight at a time, so that a crash fails no other.
class Simulator {
  #worker = null;
  #idle = Promise.resolve();

  ask(question, state) {
    const answer = this.#idle.then(() => this.#exchange({ question, request: JSON.stringify(state ?? {}) }));
    this.#idle = answer.catch(() => {});
    return answer;
  }

  async #exchange(message) {
    if (!this.#worker) {
      this.#worker = new Worker(workerUrl);
      this.#worker.postMessage(MODULE);
    }
    const { answer, refusal, crash } = await new Promise((resolve) => {
      this.#worker.onmessage = ({ data }) => resolve(data);
      this.#worker.onerror = (event) => resolve({ crash: event.message || "the browser did not start its worker" });
      this.#worker.postMessage(message);
    });
    if (answer) return JSON.parse(answer);
    if (refusal) throw new Error(refusal);
    // A trap leaves the module's memory in an unknown state.
    this.#worker.terminate();
    this.#worker = null;
    throw new Error(`The simulator stopped: ${crash}`);
  }
}

// A search has a worker of its own, so that the controls do not wait for it.
const [runner, searcher] = [new Simulator(), new Simulator()];
const ask = (question, state) => (question === "search" ? searcher : runner).ask(question, state);
