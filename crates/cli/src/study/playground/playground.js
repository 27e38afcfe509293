
// The playground. Its state is a scenario and a list of `--set` overrides, kept in the URL's
// fragment. The server simulates and renders; this script only edits the state.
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
// The value of each switch when it is on.
const SWITCHES = { watchdog: "on", fencing: "on", restarts: "default" };
const NEW_FAULTS = {
  client: { Crash: 'kind="crash"', Partition: 'kind="partition",for="2s"', Pause: 'kind="pause",for="2s"' },
  master: { "Crash and restart": 'kind="restart",for="10ms"', Partition: 'kind="partition",for="2s"', "Clock jump": 'kind="clock-jump",by="2s"' },
};

// ---- State

const initial = (scenario = "payment-paused-holder") => ({ scenario, toml: null, set: [] });
// The state that the user asked for, and the last one that ran, with its result.
let wanted, shown;
let isRunning = false;

function readUrl() {
  const query = new URLSearchParams(location.hash.slice(1));
  return { ...initial(query.get("scenario") ?? undefined), toml: query.get("toml"), set: query.getAll("set") };
}

function writeUrl({ scenario, toml, set }) {
  const query = new URLSearchParams([toml === null ? ["scenario", scenario] : ["toml", toml], ...set.map((one) => ["set", one])]);
  history.replaceState(null, "", `#${query.toString().replaceAll("%3D", "=")}`);
}

// Adds an override. It replaces an earlier one of the same key, unless faults may have been renumbered since.
function set(key, value) {
  const keys = wanted.set.map((one) => one.split("=")[0]);
  const earlier = keys.lastIndexOf(key);
  const renumbers = (other) => /^(masters|fault(\.\d+)?)$/.test(other);
  const mustStay = key === "masters"
    ? keys.slice(earlier).some((other) => other.startsWith("fault"))
    : key.startsWith("fault") && keys.slice(earlier).some(renumbers);
  update({ ...wanted, set: [...wanted.set.filter((_, index) => mustStay || index !== earlier), `${key}=${value}`] });
}

async function simulate(state) {
  const response = await fetch("run", { method: "POST", body: JSON.stringify(state) }).catch(() => {
    throw new Error("The server does not answer. Is `quorumlock study serve` still running?");
  });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

// One request is in flight at a time, and only the latest state is drawn.
async function update(state) {
  wanted = state;
  if (isRunning) return;
  isRunning = true;
  $("#run").ariaBusy = "true";
  const result = await simulate(state).catch((error) => error);
  isRunning = false;
  if (wanted !== state) return update(wanted);
  if (result instanceof Error) {
    wanted = shown?.state ?? initial();
  } else {
    shown = { state, result };
    showRun(result);
    writeUrl(state);
  }
  if (shown) showControls(shown);
  $("#error").textContent = result.message ?? "";
  $("#error").scrollIntoView({ block: "nearest" });
  $("#run").ariaBusy = "false";
}

// ---- Drawing

function showRun({ page, toml, warnings, faults }) {
  const focused = document.activeElement.id;
  // The server has escaped all text in the page.
  const { body } = new DOMParser().parseFromString(page, "text/html");
  body.querySelector("script").remove();
  // Links to steps would replace the state in the URL.
  body.querySelectorAll("a.time").forEach((link) => link.removeAttribute("href"));
  $("#run").replaceChildren(...body.children);
  showHandles(faults);
  enableSteps();
  $("#verdict").textContent = $("#result").firstChild.textContent;
  $("#verdict").className = $(".result.broke") ? "broke" : "";
  $("#toml").value = toml;
  $("#warnings").replaceChildren(...warnings.map((textContent) => element("li", { textContent })));
  if (focused.startsWith("handle")) ($(`#${focused}`) ?? $("#add")).focus();
}

function showControls({ state, result: { controls, clients, faults } }) {
  $("#scenario").value = state.toml === null ? state.scenario : "";
  for (const [key, { stops, format }] of Object.entries(SLIDERS)) {
    const [slider, value] = [$(`#${key}`), controls[key]];
    slider.disabled = value === null;
    slider.value = stops.findLastIndex((stop) => stop <= value);
    slider.ariaValueText = slider.previousElementSibling.textContent = value === null ? "none" : format(value);
  }
  for (const key of Object.keys(SWITCHES)) $(`#${key}`).checked = controls[key];
  const names = [..."abcdefgh".slice(0, clients), ...Array.from({ length: controls.masters }, (_, index) => `M${index + 1}`)];
  $("#target").replaceChildren(...names.map((name) => new Option(name)));
  [...$("#faults").children].slice(faults.length).forEach((row) => row.remove());
  faults.forEach(showFault);
}

const milliseconds = (nanoseconds) => Math.floor(nanoseconds / 1e6);
const moveFault = (number, ms) => set(`fault.${number}.at`, `${Math.max(ms, 0)}ms`);

function removeFault(number) {
  // Until the answer arrives, the numbers on the screen may be out of date.
  if (!isRunning) set(`fault.${number}`, "none");
  $("#add").focus({ preventScroll: true });
}

// Rows are reused, so that they keep the focus.
function showFault({ label, at_ns, length }, index) {
  const row = $("#faults").children[index] ?? $("#faults").appendChild($("#fault").content.firstElementChild.cloneNode(true));
  const [title, at, lengthName, lengthValue, remove] = row.querySelectorAll("span, input, button");
  title.textContent = label;
  at.value = at_ns === null ? "" : milliseconds(at_ns);
  at.onchange = () => moveFault(index + 1, Number(at.value));
  lengthName.parentElement.hidden = !length;
  [lengthName.textContent, lengthValue.value] = length ?? ["", ""];
  lengthValue.onchange = () => set(`fault.${index + 1}.${length[0]}`, lengthValue.value);
  remove.ariaLabel = `Remove fault ${index + 1}`;
  remove.onclick = () => removeFault(index + 1);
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
  const lanes = faults.flatMap(({ label, at_ns }, index) => {
    if (at_ns === null) return [];
    const lane = element("div", { className: "lane handles" });
    lane.append(element("span", { className: "name", textContent: `fault ${index + 1}` }), element("div", { className: "room" }));
    lane.lastChild.append(handle(index + 1, label, at_ns));
    return lane;
  });
  $(".lanes").before(...lanes);
}

function handle(number, label, nanoseconds) {
  const title = `${label}. Drag or press ← and → to move it, Delete to remove it.`;
  const button = element("button", { id: `handle-${number}`, className: "handle", textContent: number, title });
  const place = (time) => { button.style.left = `${convert(time, TIME, PERCENT)}%`; };
  let ms = milliseconds(nanoseconds);
  place(nanoseconds);
  button.onpointerdown = (down) => {
    button.setPointerCapture(down.pointerId);
    button.onpointermove = (event) => button.hasPointerCapture(event.pointerId) && place(timeAt(event) * 1e6);
    button.onpointerup = (up) => (Math.abs(up.clientX - down.clientX) > 3 ? moveFault(number, timeAt(up)) : place(nanoseconds));
  };
  button.onkeydown = (event) => {
    const step = { ArrowLeft: -10, ArrowRight: 10 }[event.key];
    if (step) moveFault(number, ms += event.shiftKey ? step * 10 : step);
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
  $(`#${key}`).oninput = ({ target }) => set(key, format(stops[target.value]));
}
for (const [key, on] of Object.entries(SWITCHES)) {
  $(`#${key}`).onchange = ({ target }) => set(key, target.checked ? on : "off");
}
$("#scenario").onchange = ({ target }) => update(initial(target.value));
$("#reset").onclick = () => update({ ...wanted, set: [] });
$("#apply").onclick = () => update({ ...initial(), toml: $("#toml").value });
$("#download").onclick = () => {
  if (shown) element("a", { download: "scenario.toml", href: `data:application/toml,${encodeURIComponent(shown.result.toml)}` }).click();
};
$("#add").onclick = openDialog;
$("#run").onclick = (event) => {
  if (!event.target.matches(".lanes .lane:not(.account) .room")) return;
  $("#target").value = event.target.parentElement.dataset.who;
  $("#at").value = timeAt(event);
  openDialog();
};
$("#target").onchange = showKinds;
$("#cancel").onclick = () => $("dialog").close();
$("dialog form").onsubmit = () => set("fault", `{${$("#kind").value},${targetRole()}="${$("#target").value}",at="${Number($("#at").value)}ms"}`);
addEventListener("hashchange", () => update(readUrl()));

const { scenarios } = await (await fetch("scenarios")).json();
$("#scenario").append(element("option", { value: "", textContent: "Your own file", disabled: true }));
for (const { family, title, name } of scenarios) {
  if ($("#scenario").lastChild.label !== family) $("#scenario").append(element("optgroup", { label: family }));
  $("#scenario").lastChild.append(new Option(title, name));
}
update(readUrl());
