// The dialogs that change many keys.
import { api, destination, poller } from "./api.js";
import { dialog, fill, h, notice, table } from "./dom.js";
import { count, keyText, plural, size, typeBadge, typeName } from "./format.js";
import { groupText } from "./pattern.js";
import { deniedNotice, followChange, progressLine, scanSummary } from "./progress.js";

const hint = (text) => h("p.quiet", {}, text);

export function deleteMatching(filter, done) {
  const group = groupText(filter);
  const progress = progressLine(),
    keys = h("div");
  const scope = [
    destination(filter.db),
    filter.type && `type ${typeName(filter.type)}`,
    filter.ttl && `TTL: ${filter.ttl}`,
  ];
  const matchesAll = /^\**$/.test(filter.pattern) && !group && !filter.type && !filter.ttl;
  let scan;
  const submit = async () => {
    const started = await api("change/delete-previewed", { id: scan.id, keys: scan.keys });
    fill(keys);
    modal.confirm.hidden = true;
    modal.cancel.focus();
    await followChange(progress, started, (job) => `${count(job.deleted)} of ${plural(job.total, "key")} deleted.`);
    done();
    return false;
  };
  const modal = dialog(
    "Delete matching keys",
    [
      h(
        "p",
        {},
        group ? "Keys of " : "Pattern ",
        h("code", {}, group || filter.pattern || "*"),
        `, in ${scope.filter(Boolean).join(", ")}. Only the keys that this preview finds are deleted.`,
      ),
      matchesAll && notice("No filter is set: this matches every key.", "warning"),
      progress.element,
      keys,
    ],
    { action: "Delete", submit, danger: true },
  );
  modal.confirm.disabled = true;
  poller(
    modal.signal,
    async (signal) => {
      const answer = await api("change/preview", { ...filter, id: scan?.id }, signal);
      scan = answer.scan;
      progress.show(scan, scanSummary(scan), [], [deniedNotice(scan.denied)]);
      fill(
        keys,
        answer.rows.length > 0 &&
          table(
            "Keys to delete",
            [
              ["Type", ".narrow"],
              ["Key", ".data"],
              ["Database", ".numeric"],
              ["Memory", ".numeric"],
            ],
            answer.rows.map((row) => [
              typeBadge(row.type),
              keyText(row.key).slice(0, 300),
              String(row.db),
              size(row.memory_bytes),
            ]),
          ),
        answer.next && hint(`and ${count(scan.keys - answer.rows.length)} more`),
      );
      if (scan.state === "complete" && scan.keys)
        Object.assign(modal.confirm, { disabled: false, textContent: `Delete ${plural(scan.keys, "key")}` });
      return scan.state === "running";
    },
    (error) => progress.fail(error),
  )();
}
