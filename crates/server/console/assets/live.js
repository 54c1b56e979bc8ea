// Times in the reader's zone, and open pages that follow what happens. Without this script pages load themselves anew.
"use strict";
(() => {
  const two = (number) => String(number).padStart(2, "0");

  function localise(root) {
    for (const time of root.querySelectorAll("time")) {
      const at = new Date(time.dateTime);
      if (isNaN(at)) continue;
      time.title = time.textContent;
      time.textContent =
        `${at.getFullYear()}-${two(at.getMonth() + 1)}-${two(at.getDate())} ` +
        `${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}`;
    }
  }

  // Whoever writes, marks something or is about to press a button is not disturbed.
  function isInUse(live) {
    if (live.querySelector("button:hover, summary:hover")) return true;
    const active = document.activeElement;
    if (live.contains(active) && active.matches("input, select, textarea")) return true;
    for (const field of live.querySelectorAll("input:not([type=hidden]), textarea")) {
      if (field.value !== field.defaultValue) return true;
    }
    const selection = getSelection();
    return !selection.isCollapsed && live.contains(selection.anchorNode);
  }

  // The same thing in the page before and after. A button for another row is another one.
  const nameOf = (element) =>
    `${element.tagName} ${element.href ?? element.getAttribute("aria-label") ?? element.textContent}`;

  function show(live, html) {
    const open = [...live.querySelectorAll("details[open]")].map((details) => details.id);
    const active = live.contains(document.activeElement) ? nameOf(document.activeElement) : "";
    const scrolled = [...live.querySelectorAll(".wide")].map((part) => part.scrollLeft);
    live.innerHTML = html;
    for (const id of open) document.getElementById(id)?.setAttribute("open", "");
    live.querySelectorAll(".wide").forEach((part, nth) => (part.scrollLeft = scrolled[nth] ?? 0));
    if (active) {
      const all = [...live.querySelectorAll("a, button, summary, [tabindex]")];
      all.find((element) => nameOf(element) === active)?.focus({ preventScroll: true });
    }
    localise(live);
  }

  localise(document);
  const live = document.querySelector("#live[data-follow]");
  if (!live) return;
  const pulse = document.getElementById("pulse");
  const say = (text) => {
    if (pulse.textContent !== text) pulse.textContent = text;
    pulse.hidden = !text;
  };
  const stream = new EventSource(location.href);
  // What comes while the page is in use is shown afterwards: it may be the last that is sent.
  let waiting = null;
  function catchUp() {
    if (!waiting || isInUse(live)) return;
    document.title = waiting[0];
    show(live, waiting[1]);
    waiting = null;
  }
  setInterval(catchUp, 500);
  stream.onmessage = (event) => {
    say("");
    waiting = JSON.parse(event.data);
    catchUp();
  };
  stream.onerror = () => {
    say(
      stream.readyState === EventSource.CLOSED
        ? "This page does not follow any more. Load it again."
        : "The server does not answer. Trying again …",
    );
  };
})();
