// Updates the page: each event has the id of an element and its new content, rendered by the server.
(() => {
  const live = document.getElementById("live");
  const say = (text, on) => { live.textContent = text; live.classList.toggle("on", on); };
  let source;
  // Browsers allow six connections to one server, so hidden tabs give theirs up.
  const connect = () => {
    source?.close();
    if (document.hidden) return;
    source = new EventSource(document.body.dataset.events);
    source.onopen = () => say("live", true);
    source.onerror = () =>
      say(source.readyState === EventSource.CLOSED ? "not live: reload the page" : "connection lost, reconnecting", false);
    source.addEventListener("part", update);
  };
  const update = (event) => {
    const end = event.data.indexOf("\n");
    const part = document.getElementById(event.data.slice(0, end));
    // The positions of the keyboard and of scrolled tables would be lost with the old content.
    const tables = () => [...(part?.querySelectorAll(".scroll") ?? [])];
    const positions = tables().map((table) => [table.scrollLeft, table.scrollTop, table === document.activeElement]);
    const href = part?.contains(document.activeElement) && document.activeElement.getAttribute("href");
    if (part) part.innerHTML = event.data.slice(end + 1);
    tables().forEach((table, index) => {
      const [left, top, hadFocus] = positions[index] ?? [0, 0, false];
      table.scrollTo(left, top);
      if (hadFocus) table.focus({ preventScroll: true });
    });
    if (href) part.querySelector(`[href="${CSS.escape(href)}"]`)?.focus({ preventScroll: true });
    document.body.dataset.updates = Number(document.body.dataset.updates || 0) + 1;
  };
  document.addEventListener("visibilitychange", connect);
  connect();
})();
