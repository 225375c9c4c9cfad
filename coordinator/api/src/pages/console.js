// The console's actions. All text from the server is inserted as text.

/**
 * Returns an element that the server always renders.
 * @template {Element} T
 * @param {ParentNode} parent
 * @param {string} selector
 * @param {new () => T} type
 * @returns {T}
 */
function find(parent, selector, type) {
  const element = parent.querySelector(selector);
  if (!(element instanceof type)) throw new Error(`the page has no ${selector}`);
  return element;
}

/**
 * Sends a request, and throws the server's message if it fails.
 * @param {string} method
 * @param {string} path
 * @param {string} [body]
 * @param {string} [type]
 * @returns {Promise<Response>}
 */
async function send(method, path, body, type = "application/json") {
  // Without this header, the session's cookie allows no change.
  const headers = { "Tidewater-Console": "1", "Content-Type": type };
  const response = await fetch(path, { method, headers, body }).catch(() => {
    throw new Error("The server has not answered. The change may have been made: reload the page to see.");
  });
  if (!response.ok) throw new Error(await problemOf(response));
  return response;
}

/**
 * @param {Response} response
 * @returns {Promise<string>}
 */
async function problemOf(response) {
  if (response.status === 401) return "Your session has ended: reload the page to sign in.";
  const status = await response.json().catch(() => ({}));
  return status.message ?? `The server has answered with status ${response.status}.`;
}

/**
 * Opens a page, or reloads this one. The action that calls it stays busy until then.
 * @param {string} [path]
 * @returns {Promise<void>}
 */
function leave(path) {
  if (path) location.assign(path);
  else location.reload();
  return new Promise(() => {});
}

// The back button would otherwise restore a page that is still busy.
addEventListener("pageshow", ({ persisted }) => persisted && location.reload());

/**
 * Runs an action once at a time, and shows its failure in an element.
 * @param {HTMLElement} control
 * @param {(message: string) => void} showProblem
 * @param {() => Promise<void>} action
 * @returns {Promise<void>}
 */
async function run(control, showProblem, action) {
  if (control.ariaBusy === "true") return;
  control.ariaBusy = "true";
  try {
    await action();
  } catch (error) {
    showProblem(error instanceof Error ? error.message : String(error));
  } finally {
    control.ariaBusy = null;
  }
}

const dialog = find(document, "#confirm", HTMLDialogElement);
const dialogForm = find(dialog, "form", HTMLFormElement);
const dialogProblem = find(dialog, ".problem", HTMLElement);

/**
 * Opens the dialog. Without an action it only shows a problem.
 * @param {{question?: string, problem?: string, asksReason?: boolean}} content
 * @param {(reason: string) => Promise<void>} [action]
 * @returns {void}
 */
function ask({ question = "", problem = "", asksReason = false }, action) {
  dialogForm.reset();
  find(dialog, "#question", HTMLElement).textContent = question;
  find(dialog, "#reason", HTMLElement).hidden = !asksReason;
  find(dialog, "[type=submit]", HTMLElement).hidden = !action;
  dialogProblem.textContent = problem;
  dialogForm.onsubmit = (event) => {
    event.preventDefault();
    const reason = find(dialog, "input", HTMLInputElement).value;
    /** @type {(message: string) => unknown} */
    const showProblem = (message) => (dialog.open ? (dialogProblem.textContent = message) : fail(message));
    if (action) run(dialogForm, showProblem, () => action(reason));
  };
  dialog.showModal();
  // A repeated Enter must not confirm.
  find(dialog, "[data-close]", HTMLElement).focus();
}

/**
 * @param {string} problem
 * @returns {void}
 */
function fail(problem) {
  ask({ question: "This has not worked.", problem });
}

/**
 * Submits a copy of an ended workload, and opens its page.
 * @param {string} path
 * @param {boolean} replace True if the copy takes the workload's name.
 * @returns {Promise<void>}
 */
async function rerun(path, replace) {
  const created = await (await send("POST", `${path}/copy`, JSON.stringify({ replace }))).json();
  await leave(`/workloads/${created.metadata.namespace}/${created.metadata.name}`);
}

/**
 * Posts an action. A cancellation has its reason in the query, and other actions in the body.
 * @param {string} path
 * @param {string} reason
 * @returns {Promise<Response>}
 */
function act(path, reason) {
  if (path.endsWith("/cancel")) return send("POST", `${path}?${new URLSearchParams({ reason })}`, "{}");
  return send("POST", path, JSON.stringify(reason ? { reason } : {}));
}

/**
 * @param {string} path
 * @param {HTMLFormElement} form The form with the new priority.
 * @returns {Promise<Response>}
 */
function setPriority(path, form) {
  const patch = { spec: { priority: find(form, "[name=priority]", HTMLInputElement).valueAsNumber } };
  return send("PATCH", path, JSON.stringify(patch), "application/merge-patch+json");
}

document.addEventListener("click", ({ target }) => {
  if (!(target instanceof HTMLButtonElement)) return;
  const { post, copy, ask: question, reason, replace, close } = target.dataset;
  if (close !== undefined) dialog.close();
  if (!post && !copy) return;
  /** @type {(reason: string) => Promise<void>} */
  const action = async (why) => {
    if (copy) return rerun(copy, replace !== undefined);
    await act(String(post), why);
    await leave();
  };
  if (question) ask({ question, asksReason: reason !== undefined }, action);
  else run(target, fail, () => action(""));
});

/**
 * Submits the manifest of a form, or only checks it, and lists the results with their warnings.
 * @param {HTMLFormElement} form
 * @param {boolean} onlyChecks
 * @returns {Promise<void>}
 */
async function submit(form, onlyChecks) {
  const results = find(form, "[role=status]", HTMLElement);
  results.replaceChildren();
  const namespace = encodeURIComponent(find(form, "[name=namespace]", HTMLInputElement).value.trim());
  const path = `${form.dataset.submit}/namespaces/${namespace}/submissions${onlyChecks ? "?dryRun=All" : ""}`;
  const response = await send("POST", path, find(form, "textarea", HTMLTextAreaElement).value, "application/yaml");
  // A second click would submit a generated name again.
  find(form, ".primary", HTMLButtonElement).disabled = !onlyChecks;
  const answer = await response.json();
  const headers = (response.headers.get("Warning") ?? "").matchAll(/299 - "((?:[^"\\]|\\.)*)"/g);
  const warnings = [...headers].map(([, text]) => text.replace(/\\(.)/g, "$1"));
  /** @type {{namespace: string, name: string, warnings?: string[]}[]} */
  const items = answer.items ?? [{ ...answer.metadata, warnings }];
  for (const item of items) {
    const line = results.appendChild(document.createElement("p"));
    const name = line.appendChild(document.createElement("a"));
    name.textContent = `${item.namespace}/${item.name}`;
    if (!onlyChecks) name.href = `/workloads/${name.textContent}`;
    line.append(onlyChecks ? " would be accepted" : " is submitted");
    line.append(...(item.warnings ?? []).map((warning) => `. Warning: ${warning}`));
  }
}

for (const form of document.querySelectorAll("[data-submit]")) {
  /** @type {() => void} */
  const enable = () => form.querySelectorAll("button").forEach((button) => (button.disabled = false));
  form.addEventListener("input", enable);
  enable();
}

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement)) return;
  const { priority: path, submit: root } = form.dataset;
  if (path) {
    event.preventDefault();
    run(form, fail, async () => {
      await setPriority(path, form);
      await leave();
    });
  } else if (root) {
    event.preventDefault();
    const problem = find(form, ".problem", HTMLElement);
    problem.textContent = "";
    const onlyChecks = event.submitter?.getAttribute("name") === "check";
    run(form, (message) => (problem.textContent = message), () => submit(form, onlyChecks));
  }
});

/**
 * Returns the boxes of the workloads that can be selected.
 * @returns {HTMLInputElement[]}
 */
function selectable() {
  return [...document.querySelectorAll("input")].filter((box) => box.dataset.select && !box.disabled);
}

/**
 * Asks, and applies an action to each selected workload. Those that refuse it stay selected, and don't stop the others.
 * @param {string} verb
 * @param {(path: string, reason: string) => Promise<Response>} action
 * @returns {void}
 */
function forSelected(verb, action) {
  const boxes = selectable().filter((box) => box.checked);
  if (!boxes.length) return ask({ question: "Select workloads first." });
  const question = `${verb} ${boxes.length} ${boxes.length === 1 ? "workload" : "workloads"}?`;
  ask({ question, asksReason: verb === "Cancel" }, async (reason) => {
    const problems = [];
    for (const box of boxes.filter((box) => box.checked)) {
      const path = String(box.dataset.select);
      try {
        await action(path, reason);
        box.checked = false;
      } catch (error) {
        problems.push(`${path.split("/").pop()}: ${error instanceof Error ? error.message : error}`);
      }
    }
    if (problems.length) throw new Error(`${problems.length} of ${boxes.length} are unchanged.\n${problems.join("\n")}`);
    await leave();
  });
}

const selection = document.getElementById("selection");
if (selection instanceof HTMLFormElement) {
  const all = find(selection, "#select-all", HTMLInputElement);
  all.addEventListener("change", () => selectable().forEach((box) => (box.checked = all.checked)));
  selection.addEventListener("click", ({ target }) => {
    const verb = target instanceof HTMLElement && target.dataset.each;
    if (verb) forSelected(verb, (path, reason) => act(`${path}/${verb.toLowerCase()}`, reason));
  });
  selection.addEventListener("submit", (event) => {
    event.preventDefault();
    forSelected("Set the priority of", (path) => setPriority(path, selection));
  });
}
