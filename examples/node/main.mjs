// Sends an invoice under a lock. Needs `quorumlock` on the PATH, and QUORUMLOCK_MASTERS.

import { locked } from "./locked.mjs";

const send = async (lost) => {
  lost.throwIfAborted();
  return "sent under the lock";
};
const { result } = await locked("invoice:4821", send, "--wait=10s");
console.log(result);
