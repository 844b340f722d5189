// The dialogs that change data.
import { amended, api, destination, go, poller } from "./api.js";
import { button, dialog, fill, h, notice, select, table, toast } from "./dom.js";
import { count, duration, keyText, parseDuration, plural, size, typeBadge, typeName } from "./format.js";
import { deniedNotice, followChange, progressLine, scanSummary } from "./progress.js";
import { preview } from "./viewer.js";

const JSON_TYPE = "ReJSON-RL";
// The labels of an element's name and value, by type.
const PARTS = {
  string: [null, "Value"],
  hash: ["Field", "Value"],
  list: [null, "Element"],
  set: [null, "Member"],
  zset: ["Member", "Score"],
  stream: ["Field", "Value"],
  [JSON_TYPE]: [null, "JSON"],
};

const field = (label, control) => h("label.field", {}, label, control);
const input = (value = "", attributes = {}) =>
  h("input.mono", { value, spellcheck: "false", autocomplete: "off", autocapitalize: "off", ...attributes });
const hint = (text) => h("p.quiet", {}, text);

// Indents JSON by its tokens, so that numbers and strings stay as they are written.
function indentJson(text) {
  JSON.parse(text);
  let depth = 0;
  const line = () => `\n${"  ".repeat(depth)}`;
  return text.replace(/"(?:[^"\\]+|\\.)*"|\[\s*\]|\{\s*\}|[[\]{},:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      depth += 1;
      return token + line();
    }
    if (token === "}" || token === "]") {
      depth -= 1;
      return line() + token;
    }
    return token === "," ? `,${line()}` : token === ":" ? ": " : token.trim();
  });
}

// A text area for a value, in which bytes can be written as escapes.
function editor(label, cell = { text: "", escaped: false }, rows = 10) {
  const area =
    rows > 1 ? h("textarea", { rows, spellcheck: "false", autocapitalize: "off", value: cell.text }) : input(cell.text);
  const escaped = h("input", { type: "checkbox", checked: cell.escaped, disabled: cell.escaped });
  area.setSelectionRange(0, 0);
  escaped.onchange = () => {
    area.value = escaped.checked ? area.value.replaceAll("\\", "\\\\") : area.value.replaceAll("\\\\", "\\");
  };
  const indent = () => {
    try {
      area.value = indentJson(area.value);
    } catch {
      toast("This is not valid JSON.");
    }
  };
  return {
    element: [
      field(label, area),
      rows > 1 &&
        h(
          "div.bar",
          {},
          h("label.bar.grow", {}, escaped, "Escapes: \\xNN is a byte, \\\\ a backslash"),
          !cell.escaped && /^\s*[[{]/.test(cell.text) && button("Indent JSON", indent, ".small"),
        ),
    ],
    cell: () => ({ text: area.value, escaped: escaped.checked }),
  };
}

function change(db, title, content, action, route, values, done, danger = false) {
  const submit = async () => {
    const given = values();
    await api(`change/${route}`, given);
    done(given);
  };
  return dialog(title, [hint(`In ${destination(db)}.`), content], { action, submit, danger });
}

function edit(target, type, name, cell, version, done) {
  const value = editor(PARTS[type]?.[1] ?? "Value", cell, type === "zset" ? 1 : 14);
  const title = `Edit ${keyText(target.key).slice(0, 100)}${name && type !== "set" ? ` › ${name.text.slice(0, 100)}` : ""}`;
  change(
    target.db,
    title,
    [value.element, hint("The TTL is kept. Nothing is written if the value has changed meanwhile.")],
    "Save",
    "edit",
    () => ({ ...target, type, name, version, value: value.cell() }),
    () => {
      toast("Saved.");
      done();
    },
  );
}

// Edits a value that is read again, whole, for the editor. With `shownVersion`, it must still be the one that was shown.
export async function editElement(target, type, name, done, shownVersion = undefined) {
  try {
    const { cell, version } = await api("value/editable", { ...target, type, name });
    if (shownVersion && version !== shownVersion)
      throw new Error("Another element is at this index now. Reload the key.");
    edit(
      target,
      type,
      name,
      type === JSON_TYPE && !cell.escaped ? { text: indentJson(cell.text) } : cell,
      version,
      done,
    );
  } catch (error) {
    dialog("Cannot edit", notice(error.message, "error"));
  }
}

// Edits the member of a set, or a score.
export const editShown = (target, type, row, done) =>
  edit(target, type, row.name, row.values[0] ?? row.name, row.version, done);

function elementFields(type) {
  const [nameLabel, valueLabel] = PARTS[type];
  const name = nameLabel && editor(nameLabel, undefined, 1),
    value = editor(valueLabel, undefined, type === "zset" ? 1 : 6);
  return { element: [name?.element, value.element], values: () => ({ type, name: name?.cell(), value: value.cell() }) };
}

export function addElement(target, type, done) {
  const fields = elementFields(type);
  change(
    target.db,
    `Add to ${keyText(target.key).slice(0, 100)}`,
    fields.element,
    "Add",
    "add",
    () => ({ ...target, ...fields.values() }),
    done,
  );
}

export function newKey(db, prefix, done) {
  const name = input(prefix, { required: true }),
    ttl = input("", { placeholder: "none" }),
    place = h("div.stack");
  let fields;
  const choose = (type) => {
    fields = elementFields(type);
    fill(place, fields.element);
  };
  choose("string");
  const types = select(
    "Type",
    Object.keys(PARTS).map((type) => [type, typeName(type)]),
    "string",
    choose,
  );
  change(
    db,
    "New key",
    [field("Name", name), field("Type", types), place, field("TTL", ttl)],
    "Create",
    "add",
    () => ({ db, key: name.value, creates: true, ttl_ms: parseDuration(ttl.value), ...fields.values() }),
    ({ key }) => {
      done();
      go(amended({ key, keydb: db }));
    },
  );
}

export const removeElement = (target, type, { name, values, version }, done) =>
  change(
    target.db,
    "Remove this element?",
    [name, ...values.slice(0, 2)].map((cell) => h("p.mono", {}, preview(cell))),
    "Remove",
    "remove",
    () => ({ ...target, type, name, version }),
    done,
    true,
  );

export function renameKey(target, done) {
  const name = input(target.key, { required: true });
  change(
    target.db,
    "Rename",
    [
      field("New name", name),
      hint("An existing key is never overwritten. Write \\xNN for a byte and \\\\ for a backslash."),
    ],
    "Rename",
    "rename",
    () => ({ ...target, to: name.value }),
    ({ to }) => done(to),
  );
}

export function setTtl(target, ttlMs, done) {
  const ttl = input(ttlMs === null ? "" : duration(ttlMs, 4), { placeholder: "none" });
  change(
    target.db,
    "Set the TTL",
    [field("Expires in", ttl), hint("For example 90s, 30m, 12h or 7d. Leave it empty to remove the TTL.")],
    "Save",
    "ttl",
    () => ({ ...target, ttl_ms: parseDuration(ttl.value) }),
    done,
  );
}

export const deleteKey = (target, done) =>
  change(
    target.db,
    "Delete this key?",
    h("p.mono", {}, keyText(target.key)),
    "Delete",
    "delete",
    () => target,
    () => {
      toast("Deleted.");
      done();
    },
    true,
  );

export function deleteMatching(filter, done) {
  const progress = progressLine(),
    keys = h("div");
  const scope = [
    destination(filter.db),
    filter.type && `type ${typeName(filter.type)}`,
    filter.ttl && `TTL: ${filter.ttl}`,
  ];
  const matchesAll = /^\**$/.test(filter.pattern) && !filter.type && !filter.ttl;
  let scan;
  const submit = async () => {
    const started = await api("change/delete-previewed", { id: scan.id, keys: scan.keys });
    fill(keys);
    modal.cancel.textContent = "Close";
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
        "Pattern ",
        h("code", {}, filter.pattern || "*"),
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
