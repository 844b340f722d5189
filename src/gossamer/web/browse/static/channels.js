// The Channels view: the newest messages of a channel or a pattern.
import { api, go, link, parameter, post, source } from "./api.js";
import { button, dialog, empty, fill, h, notice, table, toast } from "./dom.js";
import { plural, time } from "./format.js";
import { cellView } from "./viewer.js";

const MESSAGES_MAX = 500;

async function* updates(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", part; !(part = await reader.read()).done; ) {
    const lines = (rest + part.value).split("\n");
    rest = lines.pop();
    yield* lines.map((line) => JSON.parse(line));
  }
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
  messages.classList.add("card", "log");
  main.append(status, problems, messages);

  function show(update) {
    if (update.error) throw new Error(update.error);
    received += update.messages.length + update.dropped;
    skipped += update.dropped + (isPaused ? update.messages.length : 0);
    status.dataset.state = update.state;
    status.textContent =
      `${update.state === "subscribed" ? "Subscribed" : "Reconnecting"}. ${plural(received, "message")} received` +
      `${skipped ? `, ${skipped.toLocaleString("en")} of them not shown` : ""}.`;
    if (update.reason)
      fill(
        problems,
        notice(
          `The subscription was interrupted at ${time(Date.now()).slice(11)}, so messages may be missing. ${update.reason}`,
          "warning",
        ),
      );
    for (const { at_ms: at, channel, cell } of isPaused ? [] : update.messages) {
      rows.prepend(
        h(
          "tr",
          {},
          h("td.narrow.quiet", {}, `${time(at).slice(11)}.${String(at % 1000).padStart(3, "0")}`),
          h("td.data", {}, channel),
          h("td.data", {}, cellView(cell, channel)),
        ),
      );
    }
    while (rows.children.length > MESSAGES_MAX) rows.lastChild.remove();
  }

  (async () => {
    for await (const update of updates(await post("channels", { pattern }, signal))) show(update);
    throw new Error("gossamer browse has closed the connection.");
  })().catch((error) => {
    Object.assign(status, { textContent: "Not subscribed." }).dataset.state = "failed";
    fill(problems, notice(error.message, "error"));
  });
}
