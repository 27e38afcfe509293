// Hides what follows a step, so that a reader can predict it.
//
// An item of the timeline names the step that reveals it in `data-appears`, and a bar the one that
// reveals its end in `data-ends`. Text outside the timeline is hidden by style.css.

// Returns a function that shows the run up to the step with a given index, or all of it for `Infinity`.
function prepareHiding(steps) {
  const lines = document.querySelector(".over");
  const items = [...document.querySelectorAll("#picture [data-appears], #picture line")].map((node) => ({
    node,
    appears: Number(node.dataset.appears ?? node.dataset.step),
    ends: Number(node.dataset.ends ?? 0),
    left: parseFloat(node.style.left),
    width: node.style.width,
  }));

  // Positions are percentages of the timeline's width.
  const starts = steps.map((step) => Number(step.dataset.from));
  const ends = steps.map((step, index) => starts[index] + Number(step.dataset.width));

  return (here) => {
    const isWhole = here === Infinity;
    document.body.classList.toggle("hides-future", !isWhole);
    steps.forEach((step, index) => step.classList.toggle("future", index > here));

    // A step can outlast the start of the next one, which may be what ends a bar.
    const present = isWhole ? 100 : Math.min(ends[here], starts[here + 1] ?? 100);
    for (const item of items) {
      const isOpen = item.appears <= here && here < item.ends;
      item.node.classList.toggle("future", item.appears > here);
      item.node.classList.toggle("open", isOpen);
      if (item.ends) item.node.style.width = isOpen ? `${Math.max(present - item.left, 0)}%` : item.width;
    }

    // A delayed message is shown only as far as it has travelled.
    const told = ends.slice(0, here + 1).reduce((one, other) => Math.max(one, other));
    lines.style.clipPath = isWhole ? "" : `inset(0 calc(${100 - told}% - 3px) 0 -10px)`;
  };
}
