
// The lessons of "Start here", in order. Each has one idea, and a built-in scenario that shows it.
// crates/cli/tests/cli/playground/guide.rs compares what a lesson says with its run.
//
//   name         its link is `#guide=NAME`, so released names stay
//   opens        words of the run's step at which it opens
//   assumption   the label of the assumption that the run breaks; the glossary explains it
//   isRemedy     it answers the lesson before
//   stopsBefore  words of the step that decides the run; the reader gets the `question` before it
//
// The text is HTML: an optional `intro`, a paragraph of `setup` and `outcome`, and an optional `conclusion`.
// The last two are hidden with the verdict, so only they may tell how the run ends.
const [A, B, C] = ['<b class="c0">a</b>', '<b class="c1">b</b>', '<b class="c2">c</b>'];
const LESSONS = [
  {
    name: "lock",
    title: "What Redlock does",
    scenario: "basics-healthy",
    opens: "b asks",
    intro: `Redlock sets the same key on several independent Redis servers, called <dfn>masters</dfn>.
      A client holds the lock from its grant by a majority, a <dfn>quorum</dfn>, until its validity ends, or until it releases the
      lock or learns of a loss.`,
    setup: `Clients ${A} and ${B} want to make the same payment.`,
    outcome: `The masters M1 to M5 have the key of ${A}, so they deny ${B}. When ${B} gets its turn, the payment is already made.`,
  },
  {
    name: "split-vote",
    title: "The loser rolls back",
    scenario: "basics-split-vote",
    opens: "b rolls back",
    setup: `Both clients ask at once, and some requests are delayed. The first to arrive wins on each master.`,
    outcome: `${A} gets three votes of five, and holds the lock.`,
    conclusion: `${B} gets two. It <dfn>rolls back</dfn>: it deletes its keys from M4 and M5, and keeps trying until ${A} releases the lock.`,
  },
  {
    name: "majorities",
    title: "Any two majorities share a master",
    scenario: "basics-shared-master",
    opens: "b asks",
    setup: `Here ${A} reaches only M1, M2 and M3, and ${B} only M3, M4 and M5.`,
    outcome: `M3 has the key of ${A}, and denies ${B} its third vote.`,
    conclusion: `Three and three are more than five, so a rival always needs one of the holder's masters. That is why Redlock is safe.`,
  },
  {
    name: "validity",
    title: "The holder stops before its keys expire",
    scenario: "basics-validity",
    opens: "a detects",
    setup: `Keys expire after a <dfn>TTL</dfn>, here 1 s, unless the holder extends them. ${A} is cut off and cannot.`,
    outcome: `It relies on the lock for at most 988 ms, its <dfn>validity</dfn>, so it has stopped before ${B} gets in.`,
    conclusion: `All this rests on six assumptions, A1 to A6. Next, each is broken in turn. You can
      <a href="#guide=a1&amp;predict">predict each result first</a>.`,
  },
  {
    name: "a1",
    title: "Masters are independent",
    assumption: "A1",
    scenario: "listed-twice-extended",
    opens: "b acquires",
    stopsBefore: "b asks",
    setup: `Here there are three masters, but ${A} lists M1 twice, and M2. Cut off from M2, it extends its lock on M1 alone, and counts
      two votes.`,
    question: `${B} asks all three masters. Does it get the lock?`,
    outcome: `The key on M2 expires, and ${B} gets M2 and M3. Both hold the lock.`,
  },
  {
    name: "a1-remedy",
    title: "One vote for each server",
    isRemedy: true,
    scenario: "listed-once-extended",
    opens: "b asks",
    setup: `Now ${A} has a correct list.`,
    outcome: `It keeps a real quorum, M1 and M3. ${B} gets only M2, and waits.`,
    conclusion: `List each server once, and let no two share a machine, a disk or power.`,
  },
  {
    name: "a2",
    title: "No master loses keys",
    assumption: "A2",
    scenario: "kleppmann-4-restart",
    opens: "b acquires",
    stopsBefore: "b asks",
    setup: `M3, the shared master, restarts empty.`,
    question: `${B} reaches M3, M4 and M5. How many votes does it get?`,
    outcome: `It grants ${B} its third vote. Both hold the lock: one master that forgets is enough.`,
  },
  {
    name: "a2-remedy",
    title: "Quarantine a restarted master",
    isRemedy: true,
    scenario: "antirez-4-delayed",
    opens: "b asks",
    setup: `M3 restarts empty again, but may not vote until every key that it forgot has expired.`,
    outcome: `${B} gets only M4 and M5, and waits.`,
    conclusion: `quorumlock's clients enforce this <dfn>quarantine</dfn>; the specification leaves it to the operator. But a master can
      also lose keys without a restart.`,
  },
  {
    name: "a2-flush",
    title: "Flushes and evictions lose keys too",
    assumption: "A2",
    scenario: "flush",
    opens: "b acquires",
    stopsBefore: "b asks",
    setup: `Both clients use plain Redlock. All masters are flushed while ${A} works.`,
    question: `No connection has broken. Does ${B} get the lock?`,
    outcome: `Both hold the lock, as after an <a href="#scenario=eviction">eviction</a>.`,
    conclusion: `quorumlock meets an eviction with a <a href="#scenario=eviction-ledger">ledger</a>, and a flush with a
      <a href="#scenario=flush-roll-call">roll call</a>, which here misses a <a href="#scenario=flush-frozen-holder">frozen holder</a>; real clients wait for it.`,
  },
  {
    name: "a3",
    title: "No master's clock is stepped",
    assumption: "A3",
    scenario: "kleppmann-3-clock",
    opens: "b acquires",
    stopsBefore: "The clock of M3",
    setup: `The clock of M3 jumps a minute ahead.`,
    question: `${B} reaches M3, M4 and M5 after the jump. Does it get the lock?`,
    outcome: `So the key of ${A} expires there at once. M3 grants ${B} its third vote, and both hold the lock.`,
  },
  {
    name: "a3-remedy",
    title: "Slew clocks instead",
    isRemedy: true,
    scenario: "antirez-3-slewed",
    opens: "a detects",
    setup: `A time service can <dfn>slew</dfn> a clock: M3 catches up by running 0.5% fast. ${A} does not extend its lock.`,
    outcome: `M3 keeps the key, and denies ${B}, until ${A} has stopped.`,
    conclusion: `The lock has no defence against a jump, and allows for a slew of only 1%. Limit chrony's 8.3% with <code>maxslewrate</code>.`,
  },
  {
    name: "a4",
    title: "Clocks run at nearly the same rate",
    assumption: "A4",
    scenario: "drift-beyond",
    opens: "b acquires",
    stopsBefore: "key expires",
    setup: `The masters' clocks run 5% fast. ${A} allows for only 1%, and does not extend its lock.`,
    question: `The TTL is 30 s. Which ends first, the validity of ${A} or its keys?`,
    outcome: `The keys expire while ${A} still relies on them, and ${B} gets in. Both hold the lock. A watchdog prevents this only while
      its extensions succeed.`,
  },
  {
    name: "a4-remedy",
    title: "Allow for the drift",
    isRemedy: true,
    scenario: "drift-within",
    opens: "a detects",
    setup: `Now the clocks run 0.9% fast, which is within the allowance. ${A} still does not extend its lock.`,
    outcome: `It stops while the masters still have its keys, and only then does ${B} get the lock.`,
    conclusion: `If your clocks can drift more, raise the allowance.`,
  },
  {
    name: "a5",
    title: "The holder's clock counts pauses",
    assumption: "A5",
    scenario: "suspended-uncounted",
    opens: "b acquires",
    stopsBefore: "By its own clock",
    setup: `${A} does not extend its lock. Its host is suspended for three seconds, and its clock stops.`,
    question: `The TTL is 1 s. How many clients hold the lock after ${B} asks, at 1.5 s?`,
    outcome: `The keys expire and ${B} gets the lock, but ${A} believes that no time has passed. Both hold it.`,
  },
  {
    name: "a5-remedy",
    title: "Read a clock that keeps counting",
    isRemedy: true,
    scenario: "suspended-counted",
    opens: "a belatedly detects",
    setup: `On Linux, quorumlock reads such a clock. Again ${A} does not extend its lock, and is suspended.`,
    outcome: `${A} wakes up, sees that its validity has ended, and abandons its work.`,
    conclusion: `This does not help in a frozen virtual machine whose clocks all stop. That needs fencing, the remedy for A6.`,
  },
  {
    name: "a6",
    title: "Writes arrive in time",
    assumption: "A6",
    scenario: "payment-paused-holder",
    opens: "a charges",
    stopsBefore: "a resumes",
    setup: `${A} checks its lock, and is then paused for 10 s.`,
    question: `${B} has made the payment. When ${A} resumes, is the customer charged again?`,
    outcome: `The lock passes to ${B}, which charges the account. ${A} resumes and charges it again.`,
  },
  {
    name: "a6-remedy",
    title: "Let the database reject late writes",
    isRemedy: true,
    scenario: "payment-fenced",
    opens: "a is rejected",
    setup: `quorumlock can give each holder a <dfn>fencing token</dfn>, larger than the one before. A client presents it before it reads
      what decides its write, and again with the write.`,
    outcome: `The account has seen token 2 from ${B}, so it rejects token 1 from ${A}.`,
    conclusion: `No expiring lock can ensure A6. If a late write would be costly, add fencing.`,
  },
  {
    name: "tokens",
    title: "Where a token comes from",
    scenario: "fencing-counters",
    opens: "c acquires",
    stopsBefore: "c asks",
    setup: `Three clients make three different payments. Each grant adds one to a master's <dfn>counter</dfn>. The client takes the highest
      count, and <dfn>raises</dfn> the lower ones: ${B} got 2, 1 and 1, took 2, and raised M4 and M5.`,
    question: `${C} reaches only M1, M2 and M4. What do they count, and which token does it get?`,
    outcome: `${C} gets 2, 2 and 3, and takes token 3.`,
    conclusion: `Had ${B} not raised M4, token 2 would repeat. Tokens also
      <a href="#scenario=fencing-counter-lost">repeat if a master forgets</a>.`,
  },
  {
    name: "a6-reads",
    title: "Only the writes are fenced",
    scenario: "payment-fenced-writes",
    opens: "b finds its lock still valid",
    stopsBefore: "a resumes",
    setup: `Here clients present tokens only when they write, and ${A} resumes while ${B} works.`,
    question: `${B} has token 2. Does the account reject the write of ${A}, with token 1?`,
    outcome: `The account has not seen token 2, so it accepts token 1. ${B} has already read "unpaid", and charges it again.`,
    conclusion: `In short: safety rests on A1 to A6. Present the token before you read, and
      <a href="#scenario=payment-fenced-writes&amp;set=fence-reads=on">the earlier write of ${A} is rejected</a>.`,
  },
];
