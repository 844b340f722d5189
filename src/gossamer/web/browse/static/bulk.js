// The dialogs that change many keys. A filter with `selected` stands for the selected keys and folders.
import { api } from "./api.js";
import { h } from "./dom.js";
import { count, parseDuration, plural } from "./format.js";
import { previewDialog } from "./preview.js";
import { followChange } from "./progress.js";

const following = (outcome, done) => async (progress, started) => {
  await followChange(progress, started, (job) => `${count(job.changed)} of ${plural(job.total, "key")} ${outcome}.`);
  done();
};

export const deleteKeys = (filter, done) =>
  previewDialog(filter, {
    title: filter.selected ? "Delete the selection" : "Delete matching keys",
    verb: "Delete",
    action: (keys) => `Delete ${keys}`,
    isChange: true,
    start: (preview) => api("change/delete-previewed", preview),
    follow: following("deleted", done),
  });

export function setTtls(filter, done) {
  const ttl = h("input.mono", { placeholder: "none", autocomplete: "off", autocapitalize: "off" });
  const removes = () => !ttl.value.trim();
  ttl.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || !removes()) return;
    event.preventDefault();
    event.stopPropagation(); // the dialog submits on Ctrl+Enter
  });
  previewDialog(filter, {
    title: "Set the TTL",
    verb: "Set the TTL of",
    action: (keys) => `${removes() ? "Remove" : "Set"} the TTL of ${keys}`,
    fields: [
      h("label.field", {}, "Expires in", ttl),
      h("p.quiet", {}, "For example 90s, 30m, 12h or 7d. To remove the TTL, leave it empty and use the button."),
    ],
    isChange: true,
    start: (preview) => api("change/ttl-previewed", { ...preview, ttl_ms: parseDuration(ttl.value) }),
    follow: following("changed", done),
  });
}
