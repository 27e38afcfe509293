
// The lessons of "Start here", in order. Each has one idea, and a built-in scenario that shows it.
// crates/cli/tests/cli/playground/guide.rs compares what a lesson says with its run.
//
//   name        its link is `#guide=NAME`, so released names stay
//   opens       words of the run's step at which it opens
//   assumption  the label of the assumption that the run breaks; the glossary explains it
//   isRemedy    it answers the lesson before
//   text        paragraphs of HTML
const [A, B] = ['<b class="c0">a</b>', '<b class="c1">b</b>'];
const LESSONS = [
  {
    name: "lock",
    title: "What Redlock does",
    scenario: "basics-healthy",
    opens: "b asks",
    text: [
      `Redlock sets the same key on several independent Redis servers, called <dfn>masters</dfn>.
       A client holds the lock while a majority of them, a <dfn>quorum</dfn>, has its key.`,
      `Clients ${A} and ${B} want to make the same payment. The masters M1 to M5 have the key of ${A}, so they deny ${B}.
       When ${B} gets its turn, the payment is already made.`,
    ],
  },
  {
    name: "split-vote",
    title: "The loser rolls back",
    scenario: "basics-split-vote",
    opens: "b rolls back",
    text: [
      `Both clients ask at once, and some requests are delayed. The first to arrive wins on each master.
       ${A} gets three votes of five, and holds the lock.`,
      `${B} gets two. It <dfn>rolls back</dfn>: it deletes its keys from M4 and M5, and tries again after a random pause.`,
    ],
  },
  {
    name: "majorities",
    title: "Any two majorities share a master",
    scenario: "basics-shared-master",
    opens: "b asks",
    text: [
      `Here ${A} reaches only M1, M2 and M3, and ${B} only M3, M4 and M5. M3 has the key of ${A}, and denies ${B} its third vote.`,
      `Three and three are more than five, so a rival always needs one of the holder's masters. That is why Redlock is safe.`,
    ],
  },
  {
    name: "validity",
    title: "The holder stops before its keys expire",
    scenario: "basics-validity",
    opens: "a detects",
    text: [
      `Keys expire after a <dfn>TTL</dfn>, here 1 s, unless the holder extends them. ${A} is cut off and cannot. It relies on the lock for
       at most 988 ms, its <dfn>validity</dfn>, so it has stopped before ${B} gets in.`,
      `All this rests on six assumptions, A1 to A6. Next, each is broken in turn.`,
    ],
  },
  {
    name: "a1",
    title: "Masters are independent",
    assumption: "A1",
    scenario: "listed-twice-extended",
    opens: "b acquires",
    text: [
      `Here there are three masters, but ${A} lists M1 twice, and M2. Cut off from M2, it extends its lock on M1 alone, and counts two
       votes. The key on M2 expires, and ${B} gets M2 and M3. Both hold the lock.`,
    ],
  },
  {
    name: "a1-remedy",
    title: "One vote for each server",
    isRemedy: true,
    scenario: "listed-once-extended",
    opens: "b asks",
    text: [
      `With a correct list, ${A} keeps a real quorum, M1 and M3. ${B} gets only M2, and waits.`,
      `List each server once, and let no two share a machine, a disk or power.`,
    ],
  },
  {
    name: "a2",
    title: "No master loses keys",
    assumption: "A2",
    scenario: "kleppmann-4-restart",
    opens: "b acquires",
    text: [
      `M3, the shared master, restarts empty and grants ${B} its third vote. Both hold the lock: one master that forgets is enough.`,
    ],
  },
  {
    name: "a2-remedy",
    title: "Quarantine a restarted master",
    isRemedy: true,
    scenario: "antirez-4-delayed",
    opens: "b asks",
    text: [
      `M3 restarts empty again, but may not vote until every key that it forgot has expired. ${B} gets only M4 and M5, and waits.`,
      `quorumlock's clients enforce this <dfn>quarantine</dfn>; the specification leaves it to the operator. It does not help if a
       running master evicts a key.`,
    ],
  },
  {
    name: "a3",
    title: "No master's clock is stepped",
    assumption: "A3",
    scenario: "kleppmann-3-clock",
    opens: "b acquires",
    text: [`The clock of M3 jumps a minute ahead, so the key of ${A} expires there at once. M3 grants ${B} its third vote, and both hold the lock.`],
  },
  {
    name: "a3-remedy",
    title: "Slew clocks instead",
    isRemedy: true,
    scenario: "antirez-3-slewed",
    opens: "a detects",
    text: [
      `A time service can <dfn>slew</dfn> a clock: M3 catches up by running 0.5% fast. It keeps the key, and denies ${B}, until ${A} has stopped.`,
      `That is up to the operator. The lock itself has no defence against a jump.`,
    ],
  },
  {
    name: "a4",
    title: "Clocks run at nearly the same rate",
    assumption: "A4",
    scenario: "drift-beyond",
    opens: "b acquires",
    text: [
      `The masters' clocks run 5% fast, but ${A} allows for only 1%. The keys expire while ${A} still relies
       on them, and ${B} gets the lock. Both hold it.`,
    ],
  },
  {
    name: "a4-remedy",
    title: "Allow for the drift",
    isRemedy: true,
    scenario: "drift-within",
    opens: "a detects",
    text: [
      `Now the clocks run 0.9% fast, which is within the allowance. ${A} stops while the masters still have its keys, and only then does ${B} get the lock.`,
      `If your clocks can drift more, raise the allowance.`,
    ],
  },
  {
    name: "a5",
    title: "The holder's clock counts pauses",
    assumption: "A5",
    scenario: "suspended-uncounted",
    opens: "b acquires",
    text: [
      `The host of ${A} is suspended for three seconds, and its clock stops. The keys expire and ${B} gets the lock, but ${A} believes that no
       time has passed. Both hold it.`,
    ],
  },
  {
    name: "a5-remedy",
    title: "Read a clock that keeps counting",
    isRemedy: true,
    scenario: "suspended-counted",
    opens: "a belatedly detects",
    text: [
      `On Linux, quorumlock reads such a clock. ${A} wakes up, sees that its validity has ended, and abandons its work.`,
      `This does not help in a frozen virtual machine whose clocks all stop. That needs fencing, the remedy for A6.`,
    ],
  },
  {
    name: "a6",
    title: "Writes arrive in time",
    assumption: "A6",
    scenario: "payment-paused-holder",
    opens: "a charges",
    text: [
      `${A} checks its lock, and is then paused for 10 s. The lock passes to ${B}, which charges the account. ${A} resumes and charges it again.`,
    ],
  },
  {
    name: "a6-remedy",
    title: "Let the database reject late writes",
    isRemedy: true,
    scenario: "payment-fenced",
    opens: "a is rejected",
    text: [
      `quorumlock can give each holder a <dfn>fencing token</dfn>, larger than the one before. The account has seen token 2 from ${B}, so it rejects token 1 from ${A}.`,
      `In short: Redlock's safety rests on A1 to A6, and no expiring lock can ensure A6. If a late write would be costly, add fencing.`,
    ],
  },
];
