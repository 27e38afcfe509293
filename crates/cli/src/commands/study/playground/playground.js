
// The playground. Its state is a scenario and a list of `--set` overrides, kept in the URL's
// fragment. This script only edits the state. The simulator runs and renders it, behind `ask`:
// see http.js, and crates/playground for the single file. A fragment can instead name a lesson of guide.js.
const $ = (query) => document.querySelector(query);
const element = (tag, properties) => Object.assign(document.createElement(tag), properties);

const DURATIONS = [10, 20, 50, 100, 200, 300, 500, 700, 800, 900, 1000, 1200, 1500, 2000, 3000, 5000, 10000, 20000, 30000, 60000];
const duration = (ms) => (ms < 1000 ? `${ms}ms` : `${ms / 1000}s`);
const SLIDERS = {
  ttl: { stops: DURATIONS, format: duration },
  pause: { stops: DURATIONS, format: duration },
  drift: { stops: [-50, -20, -10, -5, -2, -1, -0.5, 0, 0.5, 1, 2, 5, 10, 20, 50], format: (percent) => `${percent}%` },
  masters: { stops: [1, 2, 3, 4, 5, 6, 7, 8], format: String },
};
// The key that each switch overrides, and its values for on and off.
const SWITCHES = {
  watchdog: ["watchdog", "on", "off"],
  fencing: ["fencing", "on", "off"],
  restarts: ["restarts", "default", "off"],
  strict: ["restarts", "strict", "default"],
  persistence: ["persistence", "always", "none"],
};
const NEW_FAULTS = {
  client: { Crash: 'kind="crash"', Partition: 'kind="partition",for="2s"', Pause: 'kind="pause",for="2s"' },
  master: { "Crash and restart": 'kind="restart",for="10ms"', Partition: 'kind="partition",for="2s"', "Clock jump": 'kind="clock-jump",by="2s"', Flush: 'kind="flush"', Eviction: 'kind="evict"' },
};
// The rows of a search, by the simulator's names.
const FAULT_KINDS = { own: "Same faults at other times", network: "Network", "client-crash": "Client crash", restart: "Restart", pause: "Pause", "clock-jump": "Clock jump" };

// ---- State

const initial = (scenario = "payment-paused-holder") => ({ scenario, toml: null, set: [] });
const lessonState = (lesson, predicts = false) => ({ ...initial(LESSONS[lesson].scenario), lesson, predicts });
// With `predict`, a lesson that has a question opens there. The path keeps it from one lesson to the next.
const lessonLink = ({ name }, predicts) => `#guide=${name}${predicts ? "&predict" : ""}`;
// The state that the user asked for, and the last one that ran, with its result.
let wanted, shown;
let isRunning = false;

// The state that the URL asks for, and what is wrong with the URL if that state is only a guess.
function readUrl() {
  const query = new URLSearchParams(location.hash.slice(1));
  const keys = [...query.keys()];
  const isLesson = keys[0] === "guide";

  const stray = keys.find((key) => !(isLesson ? ["guide", "predict"] : ["scenario", "toml", "set"]).includes(key));
  const mistake = stray === undefined ? "" : `This link's part '${stray}' was ignored. A link has scenario=, toml= and set=, or guide= and predict.`;
  if (!isLesson) {
    return { state: { ...initial(query.get("scenario") ?? undefined), toml: query.get("toml"), set: query.getAll("set") }, mistake };
  }

  const lesson = LESSONS.findIndex(({ name }) => name === query.get("guide"));
  if (lesson < 0) return { state: lessonState(0), mistake: `This link names no lesson: '${query.get("guide")}'. Here is the first one.` };
  return { state: lessonState(lesson, query.has("predict")), mistake };
}

// The last URL that was followed, as `readUrl` read it.
let link;

function followUrl() {
  link = readUrl();
  update(link.state);
}

function fragment({ scenario, toml, set }) {
  const query = new URLSearchParams([toml === null ? ["scenario", scenario] : ["toml", toml], ...set.map((one) => ["set", one])]);
  return `#${query.toString().replaceAll("%3D", "=")}`;
}

// Adds an override, or only removes the earlier one if `value` is undefined. An earlier override of the
// same key is replaced, unless faults may have been renumbered since.
function changed(list, key, value) {
  const keys = list.map((one) => one.split("=")[0]);
  const earlier = keys.lastIndexOf(key);
  const renumbers = (other) => /^(masters|fault(\.\d+)?)$/.test(other);
  const mustStay = key === "masters"
    ? keys.slice(earlier).some((other) => other.startsWith("fault"))
    : key.startsWith("fault") && keys.slice(earlier).some(renumbers);
  return [...list.filter((_, index) => mustStay || index !== earlier), ...(value === undefined ? [] : [`${key}=${value}`])];
}
const set = (key, value) => update({ ...wanted, set: changed(wanted.set, key, value) });

// A control can stand for several values, such as one drift per master. Back at its first position, it restores them all.
function setControl(id, position, value, key = id) {
  const related = { pause: /^fault/, masters: /^fault/, fencing: /fence/ }[key] ?? new RegExp(`\\.${key}=`);
  const isOriginal = position === shown?.result.defaults[id] && !wanted.set.some((one) => related.test(one));
  set(key, isOriginal ? undefined : value);
}

// ---- Search

// The state that the rows in #found describe, with the fragments of their counterexamples.
let searched = null;

async function search() {
  // A disabled button would lose the focus.
  if ($("#search").ariaDisabled === "true") return;
  // The rows are hidden with the verdict.
  if (document.body.matches(".hides-verdict")) $("#whole").click();

  const state = wanted;
  const own = (searched = { fragments: [fragment(state)] });
  const status = element("p", { className: "hint", textContent: "Searching…" });
  $("#found").replaceChildren(status);
  $("#search").ariaDisabled = "true";
  let untried;
  for (const [kind, title] of Object.entries(FAULT_KINDS)) {
    const row = await ask("search", { ...state, kind }).catch((error) => error);
    if (searched !== own) return;
    if (row instanceof Error) {
      status.textContent = row.message;
      break;
    }
    own.fragments.push(...[row, ...row.claims].map(counterexample));
    status.before(searchRow(title, row));
    untried = row.not_tried.filter((fault) => untried?.includes(fault) ?? true);
    if (kind === Object.keys(FAULT_KINDS).at(-1)) {
      status.textContent = `Not tried: ${[...untried, "combinations of these kinds"].join(", ")}. A green row is evidence, not a proof.`;
    }
    if (!own.isOpened) $("#found").scrollIntoView({ block: "nearest" });
  }
  $("#search").ariaDisabled = "false";
}

// A counterexample is a scenario file of its own, unless it is the scenario itself.
const counterexample = ({ changes, toml }) => (changes?.length ? fragment({ toml, set: [] }) : null);

function openLink(result, name) {
  const href = counterexample(result);
  return href ? element("a", { href, textContent: "Open", ariaLabel: `Open the counterexample: ${name}`, onclick: revealRun }) : "";
}

// On a narrow screen the rows are far below the timeline.
function revealRun() {
  searched.isOpened = true;
  if ($("#run").getBoundingClientRect().top < 0) $("#run").focus({ preventScroll: true });
  scrollTo({ top: 0, behavior: "instant" });
}

function searchRow(title, result) {
  const { kind, verdict, description, histories, claims } = result;
  const row = element("p", { className: verdict });
  row.dataset.kind = kind;
  row.append(element("b", { textContent: `${title}.` }), ` ${description} `, openLink(result, title));
  const answers = element("span", { className: "answers" });
  answers.append(...claims.flatMap((claim) => [`${claim.text} `, openLink(claim, `${title}. ${claim.text}`), " "]));
  const runs = element("span", { className: "hint", textContent: `${histories.toLocaleString("en")} ${histories === 1 ? "run" : "runs"}` });
  if (verdict === "upheld") row.append(runs);
  if (verdict === "broken") row.append(" ", runs, answers);
  return row;
}

// The rows stay while the user looks at their counterexamples.
function keepOrDropSearch(state) {
  if (!searched?.fragments.includes(fragment(state))) {
    searched = null;
    $("#found").replaceChildren();
    $("#search").ariaDisabled = "false";
  }
  for (const row of $("#found").children) {
    row.ariaCurrent = [...row.querySelectorAll("a")].some((link) => link.getAttribute("href") === fragment(state));
  }
}

// ---- Running

// One request is in flight at a time, and only the latest state is drawn.
async function update(state) {
  wanted = state;
  keepOrDropSearch(state);
  if (isRunning) return;
  isRunning = true;
  $("#run").ariaBusy = "true";
  const result = await ask("run", state).catch((error) => error);
  isRunning = false;
  if (wanted !== state) return update(wanted);

  const isLink = state === link.state;
  let message = isLink ? link.mistake : "";
  if (result instanceof Error) {
    wanted = shown?.state ?? initial();
    message = isLink ? `Cannot open this link: ${result.message}` : result.message;
  } else {
    shown = { state, result };
    showRun(result, LESSONS[state.lesson], state.predicts);
    showFile(state.toml === $("#toml").value && !state.set.length);
    if (!isLink) history.replaceState(null, "", fragment(state));
  }

  if (shown) showControls(shown);
  finish(message, isLink);
}

// Ends the wait for an answer. The message is empty unless there was an error. It appears where the
// reader is looking: at the top after opening a link, and otherwise with the controls.
function finish(message, isLink) {
  $(isLink ? "#run" : "#warnings").before($("#error"));
  $("#error").textContent = message;
  $("#error").scrollIntoView({ block: "nearest" });
  $("#run").ariaBusy = "false";
}

// ---- Drawing

function showRun({ page, warnings, faults }, lesson, predicts) {
  const focused = document.activeElement.id;
  // The simulator has escaped all text in the page.
  const { body } = new DOMParser().parseFromString(page, "text/html");
  body.querySelector("script").remove();
  // Links to steps would replace the state in the URL.
  body.querySelectorAll("a.time").forEach((link) => link.removeAttribute("href"));
  // The first screen has the verdict, the timeline and the step buttons. The rest follows the controls.
  const parts = (...queries) => queries.map((query) => body.querySelector(query));
  $("#run").replaceChildren(...parts("h1", ".result", "#picture", ".walk"));
  $("#details").replaceChildren(...parts("header", ".show", ".list", ".claims", "footer"));
  showGuide(lesson);
  if (!lesson) showHandles(faults);

  const goToQuestion = enableSteps(lesson?.opens, lesson?.stopsBefore);
  if (lesson?.question) offerQuestion(lesson, goToQuestion);
  if (lesson?.question && predicts) {
    goToQuestion();
    // After a link, the keys step through the run. A reader who is turning the lessons keeps that button.
    if (!["back", "next"].includes(focused)) $("[data-go='1']").focus({ preventScroll: true });
  }

  fitTimeline();
  texts.disconnect();
  [".walk", ".result", "#guide"].forEach((query) => texts.observe($(query)));

  $("#verdict").textContent = $("#result").firstChild.textContent;
  $("#verdict").className = $(".result").classList[1];
  $("#warnings").replaceChildren(...warnings.map((textContent) => element("li", { textContent })));
  if (focused.startsWith("handle")) ($(`#${focused}`) ?? $("#add")).focus();
}

// Shrinks a timeline that is higher than its part of the screen, as long as it stays legible.
function fitTimeline() {
  const [picture, track] = [$("#picture"), $(".track")];
  if (!track) return;
  track.style.zoom = "";

  // On a wide screen the timeline would scroll. On a narrow one it would push the caption out of sight.
  const { clientHeight, scrollHeight } = picture;
  const belowScreen = $("#run").getBoundingClientRect().bottom + scrollY - document.documentElement.clientHeight;
  const excess = scrollHeight - clientHeight + Math.max(belowScreen + 4, 0);
  if (excess > 0) track.style.zoom = Math.max((scrollHeight - excess - 6) / scrollHeight, 0.7);
}
// A long caption, verdict or lesson takes height from the timeline.
const texts = new ResizeObserver(fitTimeline);

// The text that the editor was last given. If it differs from that, the user has typed.
let loadedText = "";

// Replaces the editor's text with the file that ran, unless that would lose the user's edits.
function showFile(dropsEdits) {
  if (shown && (dropsEdits || $("#toml").value === loadedText)) $("#toml").value = loadedText = shown.result.toml;
  $("#unapplied").hidden = $("#toml").value === loadedText;
}

function showControls({ state, result: { controls, clients, faults, twin } }) {
  $("#scenario").value = state.toml === null ? state.scenario : "";
  const group = $("#scenario").selectedOptions[0].parentElement;
  $("#family").value = group.label;
  for (const other of $("#scenario").children) other.hidden = other !== group;
  for (const [key, { stops, format }] of Object.entries(SLIDERS)) {
    const [slider, value] = [$(`#${key}`), controls[key]];
    slider.disabled = value === null;
    slider.value = stops.findLastIndex((stop) => stop <= value);
    slider.ariaValueText = slider.previousElementSibling.textContent = value === null ? "none" : format(value);
  }
  for (const key of Object.keys(SWITCHES)) {
    Object.assign($(`#${key}`), { checked: controls[key], disabled: controls[key] === null });
    $(`#${key}`).parentElement.title = controls[key] === null ? "This lock has no such option" : "";
  }
  $("#lock").value = controls.lock ?? "";
  const other = scenarios.find(({ name }) => name === twin);
  $("#twin").hidden = !other;
  Object.assign($("#twin a"), { href: `#scenario=${other?.name}`, textContent: other?.title });
  $("#changes").textContent = state.set.length ? `Changes: ${state.set.join("; ")}` : "";
  const names = [..."abcdefgh".slice(0, clients), ...Array.from({ length: controls.masters }, (_, index) => `M${index + 1}`)];
  $("#target").replaceChildren(...names.map((name) => new Option(name)));
  [...$("#faults").children].slice(faults.length).forEach((row) => row.remove());
  faults.forEach(showFault);
}

const milliseconds = (nanoseconds) => Math.floor(nanoseconds / 1e6);
const describe = ({ when, after }) => (after ? `${after} after ${when}` : `when ${when}`);

// Moves a fault to one of its snap points, or to `at_ns` if the place has no event.
function moveFault(number, { when, after, at_ns }) {
  const keys = when ? { when, after: after ?? undefined } : { at: `${Math.max(at_ns, 0) / 1e6}ms` };
  const cleared = ["after", "when", "at"].reduce((list, key) => changed(list, `fault.${number}.${key}`), wanted.set);
  const set = Object.entries(keys).reduce((list, [key, value]) => changed(list, `fault.${number}.${key}`, value), cleared);
  update({ ...wanted, set });
}

// The point with the smallest distance up to `limit`, or else the plain time.
function snap(points, at_ns, distance, limit) {
  const near = points.filter((point) => distance(point) <= limit);
  return near.sort((one, other) => distance(one) - distance(other))[0] ?? { at_ns };
}

function removeFault(number) {
  // Until the answer arrives, the numbers on the screen may be out of date.
  if (!isRunning) set(`fault.${number}`, "none");
  $("#add").focus({ preventScroll: true });
}

// Rows are reused, so that they keep the focus.
function showFault({ label, at_ns, length, points }, index) {
  const row = $("#faults").children[index] ?? $("#faults").appendChild($("#fault").content.firstElementChild.cloneNode(true));
  const [title, trigger, at, lengthName, lengthValue, remove] = row.querySelectorAll("span, select, input, button");
  title.textContent = label.split(", after ")[0];
  const events = points.filter((point) => point.when);
  trigger.replaceChildren(new Option(at_ns === null ? "never in this run" : "at a fixed time"), ...events.map((point) => new Option(describe(point))));
  trigger.selectedIndex = events.findIndex((point) => point.current) + 1;
  trigger.onchange = () => moveFault(index + 1, events[trigger.selectedIndex - 1] ?? { at_ns: at_ns ?? 0 });
  at.value = at_ns === null ? "" : at_ns / 1e6;
  at.onchange = () => {
    const typed = Math.round(Number(at.value) * 1e6);
    moveFault(index + 1, snap(points, typed, (point) => Math.abs(point.at_ns - typed), 999_999));
  };
  lengthName.parentElement.hidden = !length;
  [lengthName.textContent, lengthValue.value] = length ?? ["", ""];
  lengthValue.onchange = () => set(`fault.${index + 1}.${length[0]}`, lengthValue.value);
  remove.ariaLabel = `Remove fault ${index + 1}`;
  remove.onclick = () => removeFault(index + 1);
}

// ---- The guided path

// A lesson takes the place of the controls, so that its run stays the one that it describes.
function showGuide(lesson) {
  const wasGuided = !$("#guide").hidden;
  document.body.classList.toggle("guided", Boolean(lesson));
  $("#guide").hidden = !lesson;
  $("#invitation").hidden = $("#controls").hidden = Boolean(lesson);

  // The link or button that was used has just disappeared.
  if (wasGuided !== Boolean(lesson)) $(lesson ? "#next" : "#run").focus({ preventScroll: true });
  if (lesson) showLesson(lesson);
}

const TOPICS = LESSONS.filter(({ isRemedy }) => !isRemedy);
const heading = ({ assumption, title }) => (assumption ? `${assumption}: ${title}` : title);

function showLesson(lesson) {
  const index = LESSONS.indexOf(lesson);
  const topic = lesson.isRemedy ? LESSONS[index - 1] : lesson;

  const title = lesson.isRemedy ? `Remedy for ${topic.assumption}: ${lesson.title}` : heading(lesson);
  const paragraphs = [element("p", { innerHTML: `${lesson.setup} <span class="outcome">${lesson.outcome}</span>` })];
  if (lesson.question) paragraphs.push(element("p", { className: "question", innerHTML: lesson.question }));
  if (lesson.conclusion) paragraphs.push(element("p", { className: "outcome", innerHTML: lesson.conclusion }));
  if (lesson.intro) paragraphs.unshift(element("p", { innerHTML: lesson.intro }));
  if (lesson.assumption) {
    paragraphs[0].prepend(element("strong", { textContent: "What if not?" }), " ");

    // The run's page has the glossary's entry.
    const meaning = $("#details dd small").lastChild.textContent.replace(/^: /, "");
    paragraphs.unshift(element("p", { className: "assumption", textContent: `Assumption: ${meaning}` }));
  }
  $("#lesson").replaceChildren(element("h2", { textContent: title }), ...paragraphs);

  $("#position").textContent = `${index + 1} of ${LESSONS.length}`;
  $("#leave").href = fragment(initial(lesson.scenario));
  $("#back").ariaDisabled = index === 0;
  $("#onward").textContent = index === LESSONS.length - 1 ? "Finish" : "Next";
  linkContents();
  TOPICS.forEach((other, place) => { $("#contents").children[place].firstChild.ariaCurrent = other === topic; });

  // Only one button is called Next.
  $("[data-go='-1']").textContent = "Earlier";
  $("[data-go='1']").textContent = "Later";
  scrollTo({ top: 0, behavior: "instant" });
}

function linkContents() {
  const { predicts } = readUrl().state;
  TOPICS.forEach((topic, place) => { $("#contents").children[place].firstChild.href = lessonLink(topic, predicts); });
}

// A reader who has asked for one question gets the later ones too, before their answers.
function offerQuestion(lesson, goToQuestion) {
  const onclick = () => {
    history.replaceState(null, "", lessonLink(lesson, true));
    linkContents();
    goToQuestion();
  };
  $("#whole").before(element("button", { id: "predict", type: "button", textContent: "Predict", onclick }));
}

// Counts from the URL, which is ahead of the screen while a run is under way, so that no press is lost.
function turn(by) {
  const { lesson, predicts } = readUrl().state;
  const next = LESSONS[(lesson ?? shown.state.lesson) + by];
  if (next) location.hash = lessonLink(next, predicts);
  return Boolean(next);
}

// Goes forward, but never past a question or its answer. Returns false at the end of the path.
function advance() {
  const { lesson = shown.state.lesson, predicts } = readUrl().state;
  const isShown = lesson === shown.state.lesson;

  if (isShown && document.body.matches(".hides-verdict")) {
    $("#whole").click();
    return true;
  }

  // The question's run is still under way, or its request has failed and is repeated.
  if (!isShown && predicts && LESSONS[lesson].question) {
    if (!isRunning) followUrl();
    return true;
  }

  return turn(1);
}

// The arrow keys step through the run if it has the focus, and otherwise through the lessons.
function turnByKey(event) {
  const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (!by || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
  if ($("#guide").hidden || event.target.closest("#run")) return;

  event.preventDefault();
  if (by > 0) advance();
  else turn(by);
}

// ---- Faults on the timeline

// The axis is piecewise linear. Its knots are pairs of nanoseconds and a percentage of the width.
const [TIME, PERCENT] = [0, 1];
function convert(value, from, to) {
  const knots = JSON.parse($(".track").dataset.knots);
  const next = knots.findIndex((knot) => knot[from] > value);
  if (next <= 0) return knots.at(next)[to];
  const [left, right] = knots.slice(next - 1);
  return left[to] + ((value - left[from]) / (right[from] - left[from])) * (right[to] - left[to]);
}

function timeAt({ clientX }) {
  const { left, width } = $(".axis .room").getBoundingClientRect();
  return milliseconds(convert(((clientX - left) / width) * 100, PERCENT, TIME));
}

function showHandles(faults) {
  const lanes = faults.flatMap(({ label, at_ns, points }, index) => {
    if (at_ns === null) return [];
    const lane = element("div", { className: "lane handles" });
    lane.append(element("span", { className: "name", textContent: `fault ${index + 1}` }), element("div", { className: "room" }));
    lane.lastChild.append(handle(index + 1, label, at_ns, points));
    return lane;
  });
  $(".lanes").before(...lanes);
}

function handle(number, label, nanoseconds, points) {
  const title = `${label}. Drag or press ← and → to move it, Delete to remove it.`;
  const button = element("button", { id: `handle-${number}`, className: "handle", textContent: number, title });
  const place = (time) => { button.style.left = `${convert(time, TIME, PERCENT)}%`; };
  const dropped = (event) => {
    const { left, width } = $(".axis .room").getBoundingClientRect();
    const pixels = (point) => Math.abs(left + (convert(point.at_ns, TIME, PERCENT) * width) / 100 - event.clientX);
    // Several events can share a pixel. The gap after a check is the one that is too short to hit by hand.
    return snap(points, timeAt(event) * 1e6, (point) => pixels(point) - (point.when?.endsWith("checks") ? 4 : 0), 6);
  };
  // A key stops at the first event on its way.
  let now = nanoseconds;
  const nudge = (ms) => {
    const ahead = points.filter((point) => Math.sign(point.at_ns - now) === Math.sign(ms));
    const next = snap(ahead, now + ms * 1e6, (point) => Math.abs(point.at_ns - now), Math.abs(ms) * 1e6);
    now = Math.max(next.at_ns, 0);
    moveFault(number, next);
  };
  place(nanoseconds);

  // It is hidden with the step in which its fault begins. Positions are rounded down to whole pixels there.
  const position = convert(nanoseconds, TIME, PERCENT);
  const steps = [...$("#steps").children];
  button.dataset.appears = steps.findLastIndex((step) => Number(step.dataset.from) <= position + 0.001);

  button.onpointerdown = (down) => {
    button.setPointerCapture(down.pointerId);
    button.onpointermove = (event) => button.hasPointerCapture(event.pointerId) && place(dropped(event).at_ns);
    button.onpointerup = (up) => (Math.abs(up.clientX - down.clientX) > 3 ? moveFault(number, dropped(up)) : place(nanoseconds));
  };
  button.onkeydown = (event) => {
    const step = { ArrowLeft: -10, ArrowRight: 10 }[event.key];
    if (step) nudge(event.shiftKey ? step * 10 : step);
    else if (["Delete", "Backspace"].includes(event.key)) removeFault(number);
    else return;
    event.preventDefault();
  };
  return button;
}

const targetRole = () => ($("#target").value.startsWith("M") ? "master" : "client");
const showKinds = () => $("#kind").replaceChildren(...Object.entries(NEW_FAULTS[targetRole()]).map((kind) => new Option(...kind)));

function openDialog() {
  showKinds();
  $("dialog").showModal();
}

// ---- Events

for (const [key, { stops, format }] of Object.entries(SLIDERS)) {
  $(`#${key}`).max = stops.length - 1;
  $(`#${key}`).oninput = ({ target }) => setControl(key, stops[target.value], format(stops[target.value]));
}
for (const [id, [key, on, off]] of Object.entries(SWITCHES)) {
  $(`#${id}`).onchange = ({ target }) => setControl(id, target.checked, target.checked ? on : off, key);
}
$("#scenario").onchange = ({ target }) => update(initial(target.value));
$("#family").onchange = ({ target }) => update(initial(scenarios.find(({ family }) => family === target.value).name));
$("#lock").onchange = ({ target }) => setControl("lock", target.value, target.value);
$("#search").onclick = search;
$("#reset").onclick = () => update({ ...wanted, set: [] });
$("#apply").onclick = () => update({ ...initial(), toml: $("#toml").value });
$("#discard").onclick = () => showFile(true);
$("#toml").oninput = () => { $("#unapplied").hidden = $("#toml").value === loadedText; };
$("#download").onclick = () => {
  if (shown) element("a", { download: "scenario.toml", href: `data:application/toml,${encodeURIComponent(shown.result.toml)}` }).click();
};
$("#add").onclick = openDialog;
$("#run").onclick = (event) => {
  if ($("#controls").hidden || !event.target.matches(".lanes .lane:not(.account) .room")) return;
  $("#target").value = event.target.parentElement.dataset.who;
  $("#at").value = timeAt(event);
  openDialog();
};
$("#target").onchange = showKinds;
$("#cancel").onclick = () => $("dialog").close();
$("dialog form").onsubmit = () => set("fault", `{${$("#kind").value},${targetRole()}="${$("#target").value}",at="${Number($("#at").value)}ms"}`);
addEventListener("resize", fitTimeline);
$("#back").onclick = () => turn(-1);
$("#next").onclick = () => advance() || $("#leave").click();
document.addEventListener("keydown", turnByKey);

for (const topic of TOPICS) {
  $("#contents").appendChild(element("li")).append(element("a", { textContent: heading(topic) }));
}

const { scenarios } = await ask("scenarios").catch((error) => {
  finish(error.message, true);
  throw error;
});
for (const { family, title, name } of [...scenarios, { family: "Your own", title: "Your own file", name: "" }]) {
  if ($("#scenario").lastChild?.label !== family) {
    $("#scenario").append(element("optgroup", { label: family }));
    $("#family").append(element("option", { textContent: family, disabled: !name }));
  }
  $("#scenario").lastChild.append(element("option", { textContent: title, value: name, disabled: !name }));
}
// Nothing is chosen until a run is shown, which a mistyped link prevents.
$("#family").selectedIndex = $("#scenario").selectedIndex = -1;

addEventListener("hashchange", followUrl);
followUrl();
