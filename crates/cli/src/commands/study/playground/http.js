
// Asks the simulator in `quorumlock study serve`.
async function ask(question, state) {
  const response = await fetch(question, state && { method: "POST", body: JSON.stringify(state) }).catch(() => {
    throw new Error("The server does not answer. Is `quorumlock study serve` still running?");
  });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}
