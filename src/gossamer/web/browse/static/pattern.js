// Glob patterns over escaped names.

// Text without wildcards finds the names that contain it.
export const patternOf = (text) => (!text || /[*?[]/.test(text.replace(/\\./g, "")) ? text : `*${text}*`);

// The pattern that matches only this name.
export const globLiteral = (name) => name.replace(/[*?[\]]/g, "\\$&");

// Names the keys of a part of the memory report; empty if `filter` has none.
export const groupText = ({ group, without }) => (without ? `${group || "all keys"} (the rest)` : (group ?? ""));
