// Converts times to the browser's time zone and applies live updates. Without this script, pages show UTC and
// reload periodically.
"use strict";
(() => {
  const two = (number) => String(number).padStart(2, "0");

  const localTime = (at) =>
    `${at.getFullYear()}-${two(at.getMonth() + 1)}-${two(at.getDate())} ` +
    `${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}`;
  const zoneName = Intl.DateTimeFormat().resolvedOptions().timeZone ?? "browser time";

  function localise(root) {
    for (const time of root.querySelectorAll("time")) {
      const at = new Date(time.dateTime);
      if (isNaN(at)) continue;
      time.title = time.textContent;
      time.textContent = localTime(at);
    }
    for (const tick of root.querySelectorAll("[data-time]")) {
      const { time, from, to } = tick.dataset;
      tick.textContent = localTime(new Date(time * 1000)).slice(from, to);
    }
    for (const zone of root.querySelectorAll(".zone")) zone.textContent = zoneName;
  }

  // Returns whether an update would disturb the user, who is typing, selecting text or pointing at a button.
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

  // Identifies an element across updates, so that it keeps the focus. Buttons of different rows must differ.
  const nameOf = (element) =>
    `${element.tagName} ${element.href ?? element.getAttribute("aria-label") ?? element.textContent}`;

  function show(live, html) {
    const open = [...live.querySelectorAll("details[open]")].map((details) => details.id);
    const active = live.contains(document.activeElement) ? nameOf(document.activeElement) : "";
    const scrolled = [...live.querySelectorAll(".scrollable")].map((part) => part.scrollLeft);
    live.innerHTML = html;
    for (const id of open) document.getElementById(id)?.setAttribute("open", "");
    live.querySelectorAll(".scrollable").forEach((part, nth) => (part.scrollLeft = scrolled[nth] ?? 0));
    if (active) {
      const all = [...live.querySelectorAll("a, button, summary, [tabindex]")];
      all.find((element) => nameOf(element) === active)?.focus({ preventScroll: true });
    }
    localise(live);
  }

  localise(document);
  const live = document.querySelector("#live[data-follow]");
  if (!live) return;
  const status = document.getElementById("connection");
  const setStatus = (text) => {
    if (status.textContent !== text) status.textContent = text;
    status.hidden = !text;
  };
  const stream = new EventSource(location.href);
  // An update that arrives while the page is in use is deferred and not dropped, because it may be the last.
  let waiting = null;
  function catchUp() {
    if (!waiting || isInUse(live)) return;
    document.title = waiting[0];
    show(live, waiting[1]);
    waiting = null;
  }
  setInterval(catchUp, 500);
  stream.onmessage = (event) => {
    setStatus("");
    waiting = JSON.parse(event.data);
    catchUp();
  };
  stream.onerror = () => {
    setStatus(
      stream.readyState === EventSource.CLOSED
        ? "Live updates have stopped. Reload the page."
        : "The server is not responding. Reconnecting…",
    );
  };
})();
