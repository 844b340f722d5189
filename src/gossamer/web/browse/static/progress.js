// The status line of a scan or another job: how far it is, and anything that makes its result incomplete.
import { api, source } from "./api.js";
import { button, fill, h, notice, refill } from "./dom.js";
import { count, plural, size, time } from "./format.js";

export function progressLine() {
  const bar = h("progress", { "aria-label": "Progress", hidden: true });
  const text = h("span"),
    actions = h("span.bar"),
    notices = h("div.stack");
  const element = h("div.progress", {}, h("div.bar", {}, bar, text, actions), notices);
  let shownNotices;
  return {
    element,
    show(job, summary, buttons = [], more = []) {
      element.dataset.state = job.state;
      bar.hidden = job.state !== "running";
      if (job.total) bar.value = job.examined / job.total;
      else bar.removeAttribute("value");
      text.textContent = summary;
      if (actions.textContent !== buttons.map((each) => each.textContent).join("")) refill(actions, buttons);
      const lines = [
        job.error && notice(job.error, "error"),
        job.state === "running" && job.queued && notice("Queued: this begins when another tab's search has ended."),
        (job.waiting ?? []).map((reason) =>
          notice(`Waiting for a server, whose keys are still missing. ${reason}`, "warning"),
        ),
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
  progress.scanId = scan.id;
  const control =
    scan.state === "running"
      ? button(
          "Stop",
          () =>
            api("keys/stop", { id: progress.scanId })
              .catch(() => {})
              .then(() => refresh()),
          ".link",
        )
      : button("Scan again", () => refresh(true), ".link");
  const ofSource = source().notes.map((note) =>
    /^Backup /.test(note) ? h("p.quiet", {}, note) : notice(note, "warning"),
  );
  progress.show(scan, scanSummary(scan), [control], [deniedNotice(scan.denied), ...ofSource, ...more]);
}

// Follows a deletion or a restore to its end, with a button that stops it.
export async function followChange(progress, job, summary) {
  let stop = false;
  for (;;) {
    const problems = (job.problems ?? []).map((line) => notice(line, "warning"));
    progress.show(
      job,
      summary(job),
      job.state === "running"
        ? [
            button(
              "Stop",
              () => {
                stop = true;
              },
              ".link",
            ),
          ]
        : [],
      problems,
    );
    if (job.state !== "running") return job;
    job = await api("change/status", { id: job.id, stop });
  }
}
