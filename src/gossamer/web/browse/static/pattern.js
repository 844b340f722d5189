// Glob patterns over escaped names.

// Text without wildcards finds the names that contain it.
export const patternOf = (text) => (!text || /[*?[]/.test(text.replace(/\\./g, "")) ? text : `*${text}*`);

// The pattern that matches only this name.
export const globLiteral = (name) => name.replace(/[*?[\]]/g, "\\$&");
