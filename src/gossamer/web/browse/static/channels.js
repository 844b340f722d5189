// The Channels view: the newest messages of a channel or a pattern.
import { api, go, link, parameter, poller, post, source } from "./api.js";
import { button, dialog, empty, fill, h, notice, table, toast } from "./dom.js";
import { plural, time } from "./format.js";
import { cellView, inspect, preview } from "./viewer.js";

const MESSAGES_MAX = 500,
  WHOLE_MAX_BYTES = 1 << 20, // the server keeps only the beginning of a larger message
  POLL_MS = 250;
const LINK_STATES = { connecting: "Connecting", subscribed: "Subscribed", reconnecting: "Reconnecting" };

function largeMessage(cell, channel, request) {
  const load = (_, page) => api("channels/message", { ...request, ...page });
  const download = async () => (await post("channels/download", request)).blob();
  const open = () => inspect(channel, load, cell.size <= WHOLE_MAX_BYTES && download);
  return button(preview(cell), open, ".link", { title: "Show the whole value" });
}

function publish(pattern) {
  const channel = h("input.mono", { required: true, value: /[*?[]/.test(pattern) ? "" : pattern }),
    message = h("textarea", { rows: 5 });
  const submit = async () => {
    await api("change/publish", { channel: channel.value, value: { text: message.value } });
    toast("Published.");
  };
  const where = h("p.quiet", {}, `1 message to ${source().destination}. All databases share the channels.`);
  dialog("Publish", [where, h("label.field", {}, "Channel", channel), h("label.field", {}, "Message", message)], {
    action: "Publish",
    submit,
  });
}

export function channelsView(main, signal) {
  if (source().kind !== "live") return void main.append(empty("A file or a backup has no channels"));
  const pattern = parameter("match");
  const input = h("input.search.mono", {
    "aria-label": "Channel or pattern",
    placeholder: "A channel, or a pattern such as orders.*",
    value: pattern ?? "",
    spellcheck: "false",
  });
  const status = h("p.quiet", { id: "subscription" }),
    problems = h("div");
  const messages = table(
    "Messages",
    [
      ["Time", ".narrow"],
      ["Channel", ".data"],
      ["Message", ".data"],
    ],
    [],
  );
  const rows = messages.querySelector("tbody");
  let isPaused = false,
    id = null, // of the subscription
    after = 0, // the number of its last message
    received = 0,
    skipped = 0;
  const pause = button("Pause", () => {
    isPaused = !isPaused;
    pause.textContent = isPaused ? "Resume" : "Pause";
  });
  const onsubmit = (event) => {
    event.preventDefault();
    go(link("channels", { match: input.value || "*" }));
  };
  main.append(
    h(
      "form.bar",
      { onsubmit },
      input,
      h("button.primary", { type: "submit" }, "Subscribe"),
      pattern && [pause, button("Clear", () => fill(rows)), h("a.button", { href: link("channels") }, "Unsubscribe")],
      source().writable && button("Publish…", () => publish(pattern ?? "")),
    ),
  );
  input.focus();
  if (!pattern) {
    return void main.append(
      h(
        "div.card.log",
        {},
        empty("Watch messages as they are published", [
          "Subscribe to ",
          h("a", { href: link("channels", { match: "*" }) }, "all channels"),
          ", or to ",
          h("a", { href: link("channels", { match: "__keyevent@*" }) }, "keyspace events"),
          " if the server has notify-keyspace-events set.",
        ]),
      ),
    );
  }
  messages.id = "messages";
  messages.classList.add("card", "log");
  main.append(status, problems, messages);

  function showInterruption({ at_ms: at, reason }) {
    const text = `The subscription was interrupted at ${time(at).slice(11)}, so messages may be missing. ${reason}`;
    fill(problems, notice(text, "warning"));
  }

  function messageRow({ number, at_ms: at, channel, cell }) {
    return h(
      "tr",
      {},
      h("td.narrow.quiet", {}, `${time(at).slice(11)}.${String(at % 1000).padStart(3, "0")}`),
      h("td.data.channel", {}, h("div", {}, channel)),
      h("td.data", {}, cell.partial ? largeMessage(cell, channel, { id, number }) : cellView(cell, channel)),
    );
  }

  let answeredAt;
  async function poll(own) {
    const update = await api("channels", { pattern, id, after }, own);
    if (update.id !== id) {
      if (id) showInterruption({ at_ms: answeredAt, reason: "This page did not ask for messages for a while." });
      [id, after] = [update.id, 0];
    }
    answeredAt = Date.now();
    const shown = isPaused ? [] : update.messages;
    received += update.received - after;
    skipped += update.received - after - shown.length;
    after = update.received;
    rows.prepend(...shown.map(messageRow).reverse());
    while (rows.children.length > MESSAGES_MAX) rows.lastChild.remove();
    if (update.error) throw new Error(update.error);
    status.dataset.state = update.link;
    status.textContent =
      `${LINK_STATES[update.link]}. ${plural(received, "message")} received` +
      `${skipped ? `, ${skipped.toLocaleString("en")} of them not shown` : ""}.`;
    if (update.interruption) showInterruption(update.interruption);
    return true;
  }

  function fail(error) {
    Object.assign(status, { textContent: "Not subscribed." }).dataset.state = "failed";
    fill(problems, notice(error.message, "error"));
  }

  // Without this request, as when the tab is closed, the subscription ends once it is no longer polled.
  signal.addEventListener("abort", () => id && api("channels/stop", { id }).catch(fail));
  poller(signal, poll, fail, POLL_MS)();
}
