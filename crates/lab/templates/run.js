// Step navigation and tooltips. The timeline and the list also work without JavaScript.
let listeners;

// Opens at the first step that contains `words`, if any are given.
function enableSteps(words) {
  // The playground calls this again for every run.
  listeners?.abort();
  const { signal } = (listeners = new AbortController());
  const all = (query) => [...document.querySelectorAll(query)];
  const [picture, track, now, told] = ["#picture", ".track", "#now", "#told"].map((query) => document.querySelector(query));
  const steps = all("#steps > li");
  if (!steps.length) return;
  const first = steps.findIndex((step) => step.classList.contains("breaks"));
  const named = words ? steps.findIndex((step) => step.querySelector(".text").textContent.includes(words)) : -1;
  // Otherwise start at the violation, or else at the refused write that averted one.
  const opening = [named, first].find((index) => index >= 0) ?? Number(document.querySelector(".refused")?.dataset.step ?? 0);
  let here = opening;

  // Scrolling before this time is programmatic and must not hide the tooltip.
  let scrolls = 0;
  const go = (to, behavior = "auto") => {
    scrolls = performance.now() + 500;
    here = Math.min(Math.max(to, 0), steps.length - 1);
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
    const middle = now.getBoundingClientRect().left - picture.getBoundingClientRect().left + picture.scrollLeft;
    const names = document.querySelector(".name").offsetWidth;
    picture.scrollTo({ left: middle - (picture.clientWidth + names) / 2, behavior });
    const list = step.parentElement;
    if (list.scrollHeight > list.clientHeight) list.scrollTop = step.offsetTop - list.clientHeight / 3;
  };

  // Playing continues from the current step, or starts over at the violation and at the end.
  const play = document.querySelector("#play");
  let timer;
  const stop = () => {
    timer = clearInterval(timer);
    play.textContent = "▶ Play";
  };
  play.addEventListener("click", () => {
    if (timer) return stop();
    if (here === opening || here === steps.length - 1) go(0);
    play.textContent = "■ Stop";
    timer = setInterval(() => {
      go(here + 1);
      if (here === steps.length - 1) stop();
    }, 1500);
  });
  signal.addEventListener("abort", stop);

  document.querySelector(".walk").hidden = false;
  all("[data-go]").forEach((button) => button.addEventListener("click", () => {
    stop();
    go({ start: 0, break: first }[button.dataset.go] ?? here + Number(button.dataset.go));
  }));
  let zoom = 1;
  all("[data-zoom]").forEach((button) => button.addEventListener("click", () => {
    zoom = Math.min(Math.max(zoom * Number(button.dataset.zoom), 1), 16);
    track.style.setProperty("--zoom", zoom);
    go(here, "instant");
  }));
  addEventListener("keydown", (event) => {
    const to = { ArrowLeft: here - 1, ArrowRight: here + 1 }[event.key];
    if (to === undefined || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
    if (event.defaultPrevented || event.target.matches("input, select, textarea")) return;
    event.preventDefault();
    stop();
    go(to);
  }, { signal });
  steps.forEach((step, place) => step.addEventListener("click", (event) => {
    if (!event.target.closest("details")) go(place);
  }));

  // Unlike the title attribute, this tooltip appears immediately and works on touch screens.
  const say = document.createElement("div");
  say.id = "say";
  say.hidden = true;
  picture.after(say);
  const show = (mark, event) => {
    say.textContent = mark.dataset.say;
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
}
