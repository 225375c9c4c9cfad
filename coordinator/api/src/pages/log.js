// The live log on the page of a workload. It shares a module with `console.js`, and inserts only text.

/** The most characters of a log on the page. */
const MAX_LOG = 500_000;
const LOG_LINES = 1000;
const POLL_MS = 1000;
const MAX_PAUSE_MS = 30_000;
/** The time between two updates of a log on the page. */
const DRAW_MS = 200;

/**
 * Returns lines as a terminal would leave them: without escape sequences, and with the last state of each progress bar.
 * @param {string} text
 * @returns {string}
 */
function plain(text) {
  // eslint-disable-next-line no-control-regex
  const visible = text.replace(/\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(\x07|\x1b\\)|[ -/]*[0-~])/g, "");
  return visible.split("\n").map((line) => line.split("\r").filter(Boolean).pop() ?? "").join("\n");
}

/**
 * Shows a log until it ends. Lines are appended, so that a selection stays.
 * @param {HTMLElement} log
 * @param {ReadableStream<BufferSource>} bytes
 * @returns {Promise<void>}
 */
async function show(log, bytes) {
  const lastLine = new Text();
  let unwritten = "";
  let length = 0;
  /** @type {() => void} */
  const draw = () => {
    if (!unwritten) return;
    const isAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 20;
    const end = unwritten.lastIndexOf("\n") + 1;
    const lines = plain(unwritten.slice(0, end));
    unwritten = unwritten.slice(end);
    lastLine.data = plain(unwritten);
    log.append(...(lines ? [lines] : []), lastLine);
    for (length += lines.length; length > MAX_LOG && log.childNodes.length > 2; log.firstChild?.remove()) {
      length -= log.firstChild?.textContent?.length ?? 0;
    }
    if (isAtEnd) log.scrollTop = log.scrollHeight;
  };
  log.replaceChildren();
  const drawing = setInterval(draw, DRAW_MS);
  try {
    const reader = bytes.pipeThrough(new TextDecoderStream()).getReader();
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      unwritten = (unwritten + chunk.value).slice(-MAX_LOG);
    }
  } finally {
    clearInterval(drawing);
    draw();
  }
}

/**
 * Follows the log of each new attempt. A hidden page reads none, because browsers allow few connections to one server.
 * @param {HTMLElement} log
 * @param {HTMLElement} problem
 * @returns {Promise<void>}
 */
async function follow(log, problem) {
  let reading = new AbortController();
  document.addEventListener("visibilitychange", () => reading.abort());
  /** The workload, attempt and phase whose log was last read to its end. */
  let complete = "";
  for (let pause = POLL_MS; ; await new Promise((resolve) => setTimeout(resolve, pause))) {
    const title = document.querySelector(".title");
    const { uid, attempt } = title instanceof HTMLElement ? title.dataset : {};
    const position = `${uid} ${attempt} ${title?.querySelector(".phase")?.textContent}`;
    if (!attempt) log.replaceChildren();
    if (!attempt || position === complete || document.hidden) continue;
    reading = new AbortController();
    try {
      const path = `${log.dataset.path}?attempt=${attempt}&follow=true&tailLines=${LOG_LINES}`;
      const response = await fetch(path, { signal: reading.signal });
      problem.textContent = response.ok ? "" : (await response.json()).message;
      // Each refusal is a line in the audit log.
      if (response.status === 401 || response.status === 403) return;
      if (response.ok && response.body) {
        await show(log, response.body);
        complete = position;
      }
    } catch {
      if (!reading.signal.aborted) problem.textContent = "The connection is lost, so this log may be outdated.";
    }
    pause = problem.textContent ? Math.min(2 * pause, MAX_PAUSE_MS) : POLL_MS;
  }
}

const logElement = document.getElementById("log");
const logProblem = document.getElementById("log-problem");
if (logElement && logProblem) follow(logElement, logProblem);
