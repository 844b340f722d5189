// A dialog that scans for a set of keys and lists it. Its action then applies to exactly those keys.
import { api, destination, poller, source } from "./api.js";
import { dialog, fill, h, notice, table } from "./dom.js";
import { count, keyText, plural, size, typeBadge, typeName } from "./format.js";
import { groupText } from "./pattern.js";
import { deniedNotice, progressLine, scanSummary } from "./progress.js";

const FOLDERS_NAMED = 10;

// `total` also counts the keys that are not listed. The last column has a title, a function of the row, and classes.
export const keyTable = (rows, total, [title, cell, classes = ""]) =>
  rows.length > 0 &&
  h(
    "div.stack.previewed",
    {},
    table(
      "Keys",
      [
        ["Type", ".narrow"],
        ["Key", ".data"],
        ["DB", ".numeric"],
        [title, `.numeric${classes}`],
      ],
      rows.map((row) => [typeBadge(row.type), keyText(row.key).slice(0, 300), String(row.db), cell(row)]),
    ),
    total > rows.length && h("p.quiet", {}, `and ${count(total - rows.length)} more`),
  );

function placeOf(db) {
  if (source().writable) return destination(db);
  return `${db === null ? "all databases" : `database ${db}`} of ${source().destination}`;
}

function description(filter) {
  const { selected, type, ttl } = filter;
  const code = (text) => h("code", {}, text.slice(0, 300));
  const group = groupText(filter),
    text = filter.search || filter.pattern;
  const folders = (selected ?? []).filter((each) => "prefix" in each);
  const databases = new Set(selected?.map((each) => each.db ?? filter.db));
  const names = group ? ["keys of ", code(group)] : text && ["keys that match ", code(text)];
  const chosen = selected && [
    selected.length > folders.length && plural(selected.length - folders.length, "selected key"),
    selected.length > folders.length && folders.length > 0 && " and ",
    folders.length > 0 && (folders.length > 1 ? "the folders " : "the folder "),
    folders.slice(0, FOLDERS_NAMED).map((each, index) => [index > 0 && ", ", code(each.prefix)]),
    folders.length > FOLDERS_NAMED && ` and ${count(folders.length - FOLDERS_NAMED)} more`,
    folders.length > 0 && names && [", only ", names],
  ];
  const scope = [
    placeOf(databases.size === 1 ? [...databases][0] : filter.db),
    type && `type ${typeName(type)}`,
    ttl && `TTL: ${ttl}`,
  ];
  return [chosen || names || "all keys", `, in ${scope.filter(Boolean).join(", ")}`];
}

const matchesAll = (filter) =>
  /^\**$/.test(filter.search || filter.pattern || "") &&
  !(groupText(filter) || filter.type || filter.ttl || filter.selected);

// `start` gets the preview's id and count, and returns a job. `follow` shows that job in a progress line.
// `action` names the button; it is called again when a field changes.
export function previewDialog(filter, { title, verb, action, fields = [], isChange = false, start, follow }) {
  const progress = progressLine(),
    keys = h("div"),
    inputs = h("div.stack", { oninput: () => nameAction() }, fields);
  let scan;
  const isReady = () => scan?.state === "complete" && scan.keys > 0;
  const nameAction = () => fill(modal.confirm, action(isReady() ? plural(scan.keys, "key") : "keys"));
  const submit = async () => {
    const job = await start({ id: scan.id, keys: scan.keys });
    fill(keys);
    inputs.hidden = modal.confirm.hidden = true;
    modal.cancel.focus();
    try {
      await follow(progress, job, modal.signal);
    } catch (error) {
      if (!modal.element.open) throw error;
      progress.fail(error);
    }
    return false;
  };
  const modal = dialog(
    title,
    [
      h("p", {}, `${verb} `, description(filter), ". This applies only to the keys that the preview finds."),
      isChange && matchesAll(filter) && notice("No filter is set: this matches every key.", "warning"),
      inputs,
      progress.element,
      keys,
    ],
    { action: action("keys"), submit, danger: isChange && !fields.length },
  );
  modal.confirm.disabled = true;
  poller(
    modal.signal,
    async (signal) => {
      const answer = await api(isChange ? "change/preview" : "keys/preview", scan ? { id: scan.id } : filter, signal);
      scan = answer.scan;
      progress.show(scan, scanSummary(scan), [], [deniedNotice(scan.denied)]);
      fill(keys, keyTable(answer.rows, scan.keys, ["Memory", (row) => size(row.memory_bytes), ".wide-only"]));
      modal.confirm.disabled = !isReady();
      nameAction();
      return scan.state === "running";
    },
    (error) => progress.fail(error),
  )();
}
