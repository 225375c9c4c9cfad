// The live log on the page of a workload. It shares a module with `console.js`, and inserts only text.

const logElement = document.getElementById("log");
const LOG_LINES = Number(logElement?.dataset.lines);
/** The most characters of a log on the page. */
const MAX_LOG = 500 * LOG_LINES;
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
 * Yields the frames of a response.
 * @param {ReadableStream<BufferSource>} bytes
 * @returns {AsyncGenerator<{data?: string, cursor?: string, waiting?: string, error?: string, end?: boolean}>}
 */
async function* framesOf(bytes) {
  const reader = bytes.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop() ?? "";
    yield* lines.map((line) => JSON.parse(line));
  }
}

/**
 * Begins to show a log. Lines are appended, so that a selection stays.
 * @param {HTMLElement} log
 * @returns {(base64: string) => void} A function that adds bytes.
 */
function show(log) {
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
  log.replaceChildren(lastLine);
  const decoder = new TextDecoder();
  let isDrawDue = false;
  return (base64) => {
    const bytes = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
    unwritten = (unwritten + decoder.decode(bytes, { stream: true })).slice(-MAX_LOG);
    if (isDrawDue) return;
    isDrawDue = true;
    setTimeout(() => {
      isDrawDue = false;
      if (log.contains(lastLine)) draw();
    }, DRAW_MS);
  };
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
  /** The log on the page. Its cursor is empty until a response has begun. */
  let shown = { attempt: "", cursor: "", isComplete: false, add: show(log) };
  for (let pause = POLL_MS; ; await new Promise((resolve) => setTimeout(resolve, pause))) {
    const title = document.querySelector(".title");
    const { uid, attempt } = title instanceof HTMLElement ? title.dataset : {};
    // After a time in the background, a new tail is shorter than all that was missed.
    if (shown.attempt !== `${uid} ${attempt}` || (reading.signal.aborted && !shown.isComplete && !document.hidden)) {
      shown = { attempt: `${uid} ${attempt}`, cursor: "", isComplete: false, add: show(log) };
    }
    if (!attempt || shown.isComplete || document.hidden) continue;
    reading = new AbortController();
    try {
      const worker = log.dataset.worker ? `&worker=${log.dataset.worker}` : "";
      const query = `attempt=${attempt}${worker}&follow=true&tailLines=${LOG_LINES}&cursor=${shown.cursor}`;
      const response = await fetch(`${log.dataset.path}?${query}`, { signal: reading.signal });
      problem.textContent = response.ok ? "" : (await response.json()).message;
      // Each refusal is a line in the audit log.
      if (response.status === 401 || response.status === 403) return;
      for await (const frame of response.ok && response.body ? framesOf(response.body) : []) {
        if (frame.data) shown.add(frame.data);
        shown.cursor = frame.cursor ?? shown.cursor;
        shown.isComplete = frame.end ?? false;
        problem.textContent = frame.waiting ?? frame.error ?? "";
      }
    } catch {
      if (!reading.signal.aborted) problem.textContent = "The connection is lost, so this log may be outdated.";
    }
    pause = problem.textContent ? Math.min(2 * pause, MAX_PAUSE_MS) : POLL_MS;
  }
}

/**
 * Shows only the lines that contain the text of a field, in any case. New lines are searched as they arrive.
 * @param {HTMLElement} log
 * @param {HTMLElement} matches
 * @param {HTMLInputElement} field
 * @param {HTMLElement} count
 * @returns {void}
 */
function search(log, matches, field, count) {
  /** @type {() => void} */
  const update = () => {
    const wanted = field.value.toLowerCase();
    const lines = wanted ? (log.textContent ?? "").split("\n") : [];
    const found = lines.filter((line) => line.toLowerCase().includes(wanted));
    log.hidden = Boolean(wanted);
    matches.hidden = !wanted;
    matches.textContent = found.join("\n");
    count.textContent = wanted ? `${found.length} matching ${found.length === 1 ? "line" : "lines"}` : "";
  };
  field.addEventListener("input", update);
  new MutationObserver(update).observe(log, { childList: true });
  update();
}

const logMatches = document.getElementById("log-matches");
const logSearch = document.querySelector("[name=q]");
const logCount = document.getElementById("log-count");
if (logElement && logMatches && logCount && logSearch instanceof HTMLInputElement) {
  search(logElement, logMatches, logSearch, logCount);
}

const logProblem = document.getElementById("log-problem");
if (logElement && logProblem) follow(logElement, logProblem);
