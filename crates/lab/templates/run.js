// Step navigation and tooltips. The timeline and the list also work without JavaScript.
let listeners;

// Opens with the whole run, at the first step that contains `words`, if any are given. For a reader who
// goes back to the start, the rest of the run is hidden until its last step.
//
// Playing then stops before the step that contains `decidingWords`. The returned function goes there at once.
function enableSteps(words, decidingWords) {
  // The playground calls this again for every run.
  listeners?.abort();
  const { signal } = (listeners = new AbortController());
  const all = (query) => [...document.querySelectorAll(query)];
  const [picture, track, now, told] = ["#picture", ".track", "#now", "#told"].map((query) => document.querySelector(query));
  const steps = all("#steps > li");
  document.body.classList.remove("hides-future", "hides-verdict", "asks");
  if (!steps.length) return;
  const first = steps.findIndex((step) => step.classList.contains("breaks"));
  const find = (part) => (part ? steps.findIndex((step) => step.querySelector(".text").textContent.includes(part)) : -1);
  const named = find(words);
  // Otherwise start at the violation, or else at the refused write that averted one.
  const opening = [named, first].find((index) => index >= 0) ?? Number(document.querySelector(".refused")?.dataset.step ?? 0);
  const last = steps.length - 1;
  let here = opening;

  // A violation is final, so its verdict need not wait for the last step.
  const decided = first < 0 ? last : Math.max(first, opening);
  const question = decidingWords ? find(decidingWords) - 1 : Infinity;
  const showUpTo = prepareHiding(steps);
  let isHiding = false;
  const hide = () => {
    showUpTo(isHiding ? here : Infinity);
    document.body.classList.toggle("hides-verdict", isHiding && here < decided);
    document.body.classList.toggle("asks", isHiding && question <= here && here < decided);
  };

  // Unlike the title attribute, this tooltip appears immediately and works on touch screens.
  const say = document.createElement("div");
  say.id = "say";
  say.hidden = true;
  picture.after(say);

  // Scrolling before this time is programmatic and must not hide the tooltip.
  let scrolls = 0;
  const go = (to, behavior = "auto") => {
    scrolls = performance.now() + 500;
    here = Math.min(Math.max(to, 0), last);
    if (here === last) isHiding = false;
    say.hidden = true;

    // Some buttons come and go with the hidden part, and must not take the focus with them.
    const focused = document.activeElement;
    hide();
    if (focused.matches(".walk button") && !focused.offsetParent) document.querySelector("[data-go='1']").focus({ preventScroll: true });

    const step = steps[here];
    steps.forEach((other) => other.removeAttribute("aria-current"));
    step.setAttribute("aria-current", "step");
    now.style.left = `${step.dataset.from}%`;
    now.style.width = `${step.dataset.width}%`;
    all("line").forEach((line) => line.classList.toggle("now", line.dataset.step === `${here}`));
    const count = document.createElement("small");
    count.textContent = `Step ${here + 1} of ${steps.length}, at ${step.querySelector(".time").textContent}`;
    told.replaceChildren(count, ...[...step.querySelectorAll(".text, strong")].flatMap((part) => [part.cloneNode(true), " "]));
    // Centre the step in the timeline and reveal it in the list, without scrolling the page.
    // While its right is empty, the step leaves more room for its past.
    const middle = now.getBoundingClientRect().left - picture.getBoundingClientRect().left + picture.scrollLeft;
    const names = document.querySelector(".name").offsetWidth;
    picture.scrollTo({ left: middle - names - (picture.clientWidth - names) * (isHiding ? 0.7 : 0.5), behavior });
    const list = step.parentElement;
    if (list.scrollHeight > list.clientHeight) list.scrollTop = step.offsetTop - list.clientHeight / 3;
  };

  const goHiding = (to) => {
    isHiding = true;
    go(to);
  };
  // A run without a violation opens at its first step, so leaving that one counts as starting.
  const move = (by) => (here === 0 && by > 0 ? goHiding : go)(here + by);

  // Playing continues from the current step, or starts over where the run opened and at either end.
  const play = document.querySelector("#play");
  let timer;
  const stop = () => {
    timer = clearInterval(timer);
    play.textContent = "▶ Play";
  };
  play.addEventListener("click", () => {
    if (timer) return stop();
    if (!isHiding && [0, opening, last].includes(here)) goHiding(0);
    play.textContent = "■ Stop";
    timer = setInterval(() => {
      go(here + 1);
      if (here === last || (isHiding && here === question)) stop();
    }, 1500);
  });
  signal.addEventListener("abort", stop);

  document.querySelector(".walk").hidden = false;
  all("[data-go]").forEach((button) => button.addEventListener("click", () => {
    stop();
    const to = button.dataset.go;
    if (to === "start") goHiding(0);
    else if (to === "break") go(first);
    else move(Number(to));
  }));
  document.querySelector("#whole").addEventListener("click", () => {
    stop();
    isHiding = false;
    go(opening);
  });
  let zoom = 1;
  all("[data-zoom]").forEach((button) => button.addEventListener("click", () => {
    zoom = Math.min(Math.max(zoom * Number(button.dataset.zoom), 1), 16);
    track.style.setProperty("--zoom", zoom);
    go(here, "instant");
  }));
  addEventListener("keydown", (event) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!by || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
    if (event.defaultPrevented || event.target.matches("input, select, textarea")) return;
    event.preventDefault();
    stop();
    move(by);
  }, { signal });
  steps.forEach((step, place) => step.addEventListener("click", (event) => {
    if (!event.target.closest("details")) go(place);
  }));

  const show = (mark, event) => {
    say.textContent = mark.matches(".open") ? mark.dataset.begun : mark.dataset.say;
    say.hidden = false;
    const room = document.documentElement.clientWidth - say.offsetWidth - 8;
    say.style.left = `${Math.max(8, Math.min(event.clientX - say.offsetWidth / 2, room))}px`;
    say.style.top = `${event.clientY > say.offsetHeight + 24 ? event.clientY - say.offsetHeight - 14 : event.clientY + 20}px`;
  };
  all(".lane i").forEach((mark) => {
    mark.dataset.say = mark.title;
    mark.removeAttribute("title");
    mark.addEventListener("pointerenter", (event) => show(mark, event));
    mark.addEventListener("pointerleave", (event) => { if (event.pointerType === "mouse") say.hidden = true; });
    mark.addEventListener("click", (event) => { go(Number(mark.dataset.step)); show(mark, event); event.stopPropagation(); });
  });
  addEventListener("click", () => { say.hidden = true; }, { signal });
  addEventListener("scroll", () => { if (performance.now() > scrolls) say.hidden = true; }, { capture: true, signal });

  go(here, "instant");
  return () => {
    stop();
    goHiding(question);
  };
}
