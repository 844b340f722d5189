// The status line of a scan or another job: how far it is, and anything that makes its result incomplete.
import { api, source } from "./api.js";
import { button, fill, h, notice, refill, toast } from "./dom.js";
import { count, duration, plural, size, time } from "./format.js";

const STALLED_MS = 2000;

export function progressLine() {
  const bar = h("progress", { "aria-label": "Progress", hidden: true });
  const text = h("span"),
    actions = h("span.bar"),
    notices = h("div.stack");
  const element = h("div.progress", {}, h("div.bar", {}, bar, text, actions), notices);
  let shownNotices, shownId, stoppingId;
  return {
    element,

    // `stop` gets the id of the job that is shown. A job ends only after its current step, which may wait for a server.
    stopButton(job, stop) {
      const onclick = (event) => {
        stoppingId = shownId;
        event.target.textContent = "Stopping…";
        Promise.resolve(stop(shownId)).catch((error) => {
          stoppingId = undefined;
          toast(error.message);
        });
      };
      return button(job.id === stoppingId ? "Stopping…" : "Stop", onclick, ".link");
    },

    show(job, summary, buttons = [], more = []) {
      element.dataset.state = job.state;
      bar.hidden = job.state !== "running";
      if (job.total) bar.value = job.examined / job.total;
      else bar.removeAttribute("value");
      shownId = job.id;
      text.textContent = job.state === "stopped" && summary ? `Stopped. ${summary}` : summary;
      if (actions.textContent !== buttons.map((each) => each.textContent).join("")) refill(actions, buttons);
      const lines = [
        job.error && notice(job.error, "error"),
        job.state === "running" && job.queued && notice("Queued: this begins when another tab's search has ended."),
        job.stalled_ms >= STALLED_MS &&
          !job.waiting?.length &&
          notice(`No progress for ${duration(job.stalled_ms)}. A server may be busy or unreachable.`, "warning"),
        (job.waiting ?? []).map((reason) => notice(`Waiting for a server. ${reason}`, "warning")),
        (job.notes ?? []).map((note) => notice(note)),
        more,
      ]
        .flat()
        .filter(Boolean);
      const key = lines.map((line) => line.textContent).join("\n");
      if (key !== shownNotices) fill(notices, lines);
      shownNotices = key;
    },
    fail(error) {
      this.show({ state: "failed", error: error.message }, "");
    },
  };
}

export const share = (job) => (job.total ? `${Math.min(Math.floor((100 * job.examined) / job.total), 99)}%` : "");

export function scanSummary(scan) {
  const found = plural(scan.keys, "key") + (scan.memory_bytes ? `, ${size(scan.memory_bytes)}` : "");
  if (scan.state === "running")
    return `Scanning${scan.total ? `: ${share(scan)} of ${count(scan.total)}` : ""}. So far ${found}.`;
  if (scan.state !== "complete")
    return `Incomplete: the scan ended ${scan.total ? `at ${share(scan)}` : "early"} with ${found}.`;
  return `${found}. Scan complete${source().kind === "live" ? `, as of ${time(scan.begun_ms).slice(11)}` : ""}.`;
}

export const deniedNotice = (keys) =>
  keys > 0 && notice(`${plural(keys, "key is", "keys are")} hidden: this user may not read them.`);

// Shows a scan of the Keys or Memory view. `refresh(true)` starts it again.
export function showScan(progress, scan, refresh, more = []) {
  const control =
    scan.state === "running"
      ? progress.stopButton(scan, (id) => api("keys/stop", { id }).then(() => refresh()))
      : button("Scan again", () => refresh(true), ".link");
  const ofSource = source().notes.map((note) =>
    /^Backup /.test(note) ? h("p.quiet", {}, note) : notice(note, "warning"),
  );
  progress.show(scan, scanSummary(scan), [control], [deniedNotice(scan.denied), ...ofSource, ...more]);
}

export const problemNotices = (job) => (job.problems ?? []).map((line) => notice(line, "warning"));

// Follows a job to its end, with a button that stops it. When `signal` aborts, the result is null.
export async function followJob(route, progress, job, summary, signal) {
  let stop = false;
  const onStop = () => {
    stop = true;
  };
  for (; !signal?.aborted; job = await api(route, { id: job.id, stop })) {
    const isRunning = job.state === "running";
    progress.show(job, summary(job), isRunning ? [progress.stopButton(job, onStop)] : [], problemNotices(job));
    if (!isRunning) return job;
  }
  return null;
}

export const followChange = (progress, job, summary) => followJob("change/status", progress, job, summary);
