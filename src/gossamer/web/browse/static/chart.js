// A line chart of [timestamp, value] samples. Both are text; they become numbers only for their positions.
import { h } from "./dom.js";
import { time } from "./format.js";

export function chart(samples) {
  const points = samples
    .map(([at, value]) => ({ at: Number(at), value: Number(value), text: value }))
    .filter((each) => Number.isFinite(each.value));
  if (!points.length) return null;
  const first = points[0],
    last = points.at(-1);
  const low = points.reduce((a, b) => (b.value < a.value ? b : a)),
    high = points.reduce((a, b) => (b.value > a.value ? b : a));
  const x = (point) => (last.at > first.at ? (1000 * (point.at - first.at)) / (last.at - first.at) : 500);
  const y = (point) =>
    high.value > low.value ? 96 - 92 * ((point.value / 2 - low.value / 2) / (high.value / 2 - low.value / 2)) : 50;
  const line = points.map((point) => `${x(point).toFixed(1)} ${y(point).toFixed(2)}`).join("L");
  const reading = h("strong", {}, `${time(last.at)}: ${last.text}`),
    cursor = h("path.cursor");
  const onpointermove = (event) => {
    const box = event.currentTarget.getBoundingClientRect(),
      at = (1000 * (event.clientX - box.x)) / box.width;
    const nearest = points.reduce((a, b) => (Math.abs(x(b) - at) < Math.abs(x(a) - at) ? b : a));
    cursor.setAttribute("d", `M${x(nearest)} 0V100`);
    reading.textContent = `${time(nearest.at)}: ${nearest.text}`;
  };
  const label = `Samples from ${time(first.at)} to ${time(last.at)}, between ${low.text} and ${high.text}`;
  return h(
    "figure.chart",
    {},
    h("div.ends", {}, h("span", {}, `max ${high.text}`), reading),
    h(
      "svg",
      { viewBox: "0 0 1000 100", preserveAspectRatio: "none", role: "img", "aria-label": label, onpointermove },
      h("path.area", { d: `M${x(first)} 100L${line}L${x(last)} 100Z` }),
      h("path.line", { d: `M${line}h0` }),
      cursor,
    ),
    h("div.ends", {}, h("span", {}, `min ${low.text}`)),
    h("div.ends", {}, h("span", {}, time(first.at)), h("span", {}, time(last.at))),
  );
}
