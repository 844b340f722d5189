// Formats counts, sizes, times and types. Numbers within values are text, and are never replaced.
import { h } from "./dom.js";

export const count = (number) => number.toLocaleString("en");
export const plural = (number, word, words = `${word}s`) => `${count(number)} ${number === 1 ? word : words}`;
export const percent = (part, whole) => `${((100 * part) / (whole || 1)).toFixed(1)}%`;

export function size(bytes) {
  if (bytes === null || bytes === undefined) return "";
  let unit = 0;
  while (bytes >= 1000 && unit < 4) {
    bytes /= 1024;
    unit += 1;
  }
  return `${bytes.toFixed(unit && bytes < 100 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][unit]}`;
}

const UNITS = { w: 604800000, d: 86400000, h: 3600000, m: 60000, s: 1000, ms: 1 };

export function duration(ms, parts = 2) {
  const units = Object.entries(UNITS).slice(1, ms < 1000 ? 6 : 5);
  const first = units.findIndex(([, length]) => ms >= length);
  return (
    units
      .slice(first)
      .slice(0, parts)
      .map(([name, length]) => {
        const amount = Math.floor(ms / length);
        ms -= amount * length;
        return amount ? `${amount}${name}` : "";
      })
      .filter(Boolean)
      .join(" ") || "0s"
  );
}

// Milliseconds from "90", "90s" or "1h 30m"; 0 for the empty text.
export function parseDuration(text) {
  text = text.trim().toLowerCase();
  let total = 0;
  const rest = (/^[\d.]+$/.test(text) ? `${text}s` : text).replace(
    /(\d+(?:\.\d+)?)\s*(ms|[wdhms])\s*/g,
    (_, amount, unit) => {
      total += amount * UNITS[unit];
      return "";
    },
  );
  if (rest || (text && total < 1)) throw new Error("Write a duration above zero, such as 90s, 30m, 12h or 7d.");
  return Math.round(total);
}

export function time(ms) {
  const date = new Date(Number(ms));
  return Number.isNaN(date.getTime()) ? String(ms) : date.toLocaleString("sv");
}

const TIMESTAMP = /^(\d{10})(?:(\d{3})(?:\d{3}|\d{6}|-\d+)?)?(?:\.\d+)?$/;
const FIRST_S = Date.UTC(2005, 0) / 1000,
  LAST_S = Date.UTC(2040, 0) / 1000;

// The date that a text would be as a Unix time in s, ms, µs or ns, or as a stream ID; null if that is implausible.
export function guessedTime(text) {
  const seconds = Number(TIMESTAMP.exec(text)?.[1]);
  return seconds >= FIRST_S && seconds < LAST_S ? time(seconds * 1000) : null;
}

// That date, to show beside the exact text.
export function dateHint(text) {
  const date = guessedTime(text);
  return date && h("span.reading", { title: "If this is a Unix time, in your time zone" }, date);
}

// The reply to TYPE -> its short name, its name and its hue.
export const TYPES = {
  string: ["string", "String", 215],
  hash: ["hash", "Hash", 275],
  list: ["list", "List", 150],
  set: ["set", "Set", 28],
  zset: ["zset", "Sorted set", 335],
  stream: ["stream", "Stream", 188],
  "ReJSON-RL": ["json", "JSON", 48],
  "TSDB-TYPE": ["series", "Time series", 100],
  array: ["array", "Array", 170],
  vectorset: ["vector", "Vector set", 305],
  "MBbloom--": ["bloom", "Bloom filter", 8],
  MBbloomCF: ["cuckoo", "Cuckoo filter", 8],
  "CMSk-TYPE": ["cms", "Count-min sketch", 8],
  "TopK-TYPE": ["top-k", "Top-k", 8],
  "TDIS-TYPE": ["digest", "t-digest", 8],
  trietype0: ["trie", "Suggestions", 245],
};
export const typeName = (type) => TYPES[type]?.[1] ?? type;
export const badge = (text, hue) =>
  h(hue === undefined ? "span.badge.plain" : "span.badge", { style: { "--hue": hue ?? 220 } }, text);
export const typeBadge = (type) => badge(TYPES[type]?.[0] ?? type, TYPES[type]?.[2]);
export const keyText = (key) => key || "(empty name)";

// The TTL ranges of the memory report, in its order.
export const TTLS = [
  ["never", "No TTL"],
  ["expired", "Expired"],
  ["hour", "Up to 1 hour"],
  ["day", "1 hour to 1 day"],
  ["week", "1 to 7 days"],
  ["month", "7 to 30 days"],
  ["year", "30 days to 1 year"],
  ["later", "Over 1 year"],
];
