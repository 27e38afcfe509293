// Holds a lock for part of a Node.js program, through a `quorumlock run` helper process.

import { spawn } from "node:child_process";
import { once } from "node:events";

// The helper's child. It succeeds only if it reads a line, so `--once-per` records only finished work.
const CHILD = "trap '' HUP INT QUIT TERM USR1 USR2; echo held; read -r line";

/**
 * Runs `work` under the lock. Rejects if the work throws, or if the lock is not acquired or is lost.
 *
 * @template T
 * @param {string} resource
 * @param {(lost: AbortSignal) => T | Promise<T>} work Its signal fires when the lock is lost.
 * @param {...string} options Options of `quorumlock run`, such as `--wait=10s`.
 * @returns {Promise<{ ran: boolean, result?: T }>} `ran` is false if `--once-per` or
 *   `--conflict-exit=0` skipped the work.
 */
export async function locked(resource, work, ...options) {
  const run = ["run", `--resource=${resource}`, "--until-eof", "--grace=0", ...options];
  // Detached, so that Ctrl-C is for this program to handle.
  const helper = spawn("quorumlock", [...run, "--", "sh", "-c", CHILD], {
    stdio: ["pipe", "pipe", "inherit"],
    detached: true,
  });
  const ended = once(helper, "exit").then(([status, signal]) => status ?? signal);
  // A write fails if the helper has just exited, and its status says why.
  helper.stdin.on("error", () => {});

  const reply = once(helper.stdout, "data").then(([data]) => String(data));
  if ((await Promise.race([reply, ended])) !== "held\n") {
    helper.stdin.end();
    const status = await ended;
    if (status === 0) return { ran: false };
    throw new Error(`${resource} was not acquired: exit status ${status}`);
  }

  const lost = new AbortController();
  ended.then(() => lost.abort());
  let result;
  try {
    result = await work(lost.signal);
    helper.stdin.write("done\n");
  } finally {
    helper.stdin.end();
    await ended;
  }
  const status = await ended;
  if (status !== 0) throw new Error(`the lock on ${resource} was lost: exit status ${status}`);
  return { ran: true, result };
}
