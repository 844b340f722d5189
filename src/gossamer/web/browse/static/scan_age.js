// What keeps the result of a scan from looking more recent than it is, in the Keys and Memory views.
import { source } from "./api.js";
import { fill, h } from "./dom.js";
import { age, autoRefresh } from "./freshness.js";

// The age of the scan that is shown, and the auto-refresh control. `renew` scans again if that is due.
export function scanAge(label, signal, renew) {
  const text = h("span.quiet");
  return {
    element: h("div.bar.scan-age", { hidden: source().frozen_ms > 0 }, text, autoRefresh(label, signal, renew)),
    show: (scan) => fill(text, "Scanned ", age(Date.now() - scan.age_ms)),
  };
}
