// Glob patterns over escaped names.

// The pattern that matches only this name.
export const globLiteral = (name) => name.replace(/[*?[\]]/g, "\\$&");

// Names the keys of a part of the memory report; empty if `filter` has none.
export const groupText = ({ group, without, without_stems }) =>
  without || without_stems ? `${group || "all keys"} (the rest)` : (group ?? "");

// Pasted text in escaped form, if it has line breaks, which a text field would drop; otherwise null.
export function escapedLines(text) {
  const inner = text.replace(/^[\r\n]+|[\r\n]+$/g, "");
  if (!/[\r\n]/.test(inner)) return null;
  return inner.replaceAll("\\", "\\\\").replaceAll("\r", "\\x0d").replaceAll("\n", "\\x0a");
}
