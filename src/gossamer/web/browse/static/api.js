// Requests to the server, and the URL, which holds the state of each view.
// Every address is relative, because a proxy may serve the page under a sub-path.

export const state = { overview: null, navigate: null };

export const parameter = (name) => new URLSearchParams(location.search).get(name);
// The last segment of the path of `location` or of an anchor.
export const viewOf = (address) => address.pathname.split("/").pop();
export const source = () => (parameter("source") === "backup" && state.overview.backup) || state.overview.main;

// The database in the URL, or else that of the target; null for all.
export function database() {
  const given = parameter("db") ?? source().database;
  return /^\d+$/.test(given) ? Number(given) : null;
}

// Where a change goes, for its confirmation. `db` is null for all databases.
export const destination = (db) =>
  `${db === null ? "all databases" : `database ${db}`} of ${state.overview.main.destination}`;

// The address of a view, in the same source.
export function link(view, values = {}) {
  const entries = Object.entries({ source: view === "recovery" ? null : parameter("source"), ...values });
  const query = new URLSearchParams(
    entries.filter(([name, value]) => (value ?? null) !== null && (value !== "" || name === "key")),
  );
  return `${view}${query.size ? "?" : ""}${query}`;
}

// The current address with some parameters changed.
export const amended = (values) =>
  link(viewOf(location) || "keys", {
    ...Object.fromEntries(new URLSearchParams(location.search)),
    ...values,
  });

export const go = (address) => state.navigate(address);

const requests = new Set();

// When the oldest unanswered request was sent, as a result of performance.now(); undefined if there is none.
export const waitingSince = () => requests.values().next().value?.sentAt;

async function tracked(promise) {
  const request = { sentAt: performance.now() };
  requests.add(request);
  try {
    return await promise;
  } finally {
    requests.delete(request);
  }
}

const UNCERTAIN = "If this was a change, check whether it was made.";
const PROXY_ERRORS = {
  413: "The proxy refuses a request of this size. In nginx, raise client_max_body_size.",
  502: "The proxy cannot reach gossamer browse. Is it still running?",
  504: `The proxy stopped waiting for gossamer browse. ${UNCERTAIN}`,
};

// Our own errors are JSON or plain text. Anything else is the error page of a proxy.
async function errorOf(response) {
  const type = response.headers.get("Content-Type") ?? "";
  const { error, version } = type.includes("json")
    ? await response.json()
    : { error: type.startsWith("text/plain") && (await response.text()) };
  const text = error || PROXY_ERRORS[response.status] || `The proxy answered with status ${response.status}.`;
  return Object.assign(new Error(text), { needsConfirmation: response.status === 428, version });
}

async function send(route, values, signal) {
  let response;
  try {
    response = await fetch(new URL(`api/${route}`, location.origin + location.pathname), {
      method: "POST",
      signal,
      body: JSON.stringify({ workspace: state.overview?.workspace, source: parameter("source"), ...values }),
      headers: { "X-Gossamer-Action": "yes", "X-Gossamer-Origin": location.origin, "Content-Type": "application/json" },
    });
  } catch (error) {
    throw signal?.aborted ? error : new Error("gossamer browse does not answer. Is it still running?");
  }
  if (response.ok) return response;
  throw await errorOf(response);
}

export const post = (route, values, signal) => tracked(send(route, values, signal));

export const api = (route, values = {}, signal = undefined) =>
  tracked(send(route, values, signal).then((response) => response.json()));

export const sleep = (ms) =>
  new Promise((resolve) => {
    setTimeout(resolve, ms);
  });

// Returns a function that runs `step`, and repeats it while it returns true. A new run cancels the previous one.
export function poller(signal, step, onError, intervalMs = 600) {
  let current;
  signal.addEventListener("abort", () => current?.abort());
  return async (...firstArguments) => {
    current?.abort();
    if (signal.aborted) return;
    const own = (current = new AbortController()).signal;
    try {
      for (let again = await step(own, ...firstArguments); again; again = await step(own)) await sleep(intervalMs);
    } catch (error) {
      if (!own.aborted) onError(error);
    }
  };
}
