// The Console view: a prompt with completion, help and history, and the replies. Search results become tables.
import { amended, api, database, link, parameter, source, state } from "./api.js";
import { button, empty, fill, h, notice, table } from "./dom.js";
import { count, plural } from "./format.js";

const EXCHANGES_MAX = 100,
  SUGGESTIONS_MAX = 8,
  NOT_RUN = " It was not run.";
// A server that runs a script answers these, so they do not wait for earlier commands.
const WHILE_BUSY = /^(script\s+kill|function\s+(kill|stats))$/i;
// These last as long as the page, so they survive a visit to another view. They are not stored: commands may hold secrets.
const lines = [],
  logs = new Map();
let previous = Promise.resolve(); // commands reach the server in the order in which they were typed

function inTurn(route, request) {
  const answered = previous.then(() => api(route, request));
  previous = answered.catch(() => {}); // the caller shows the error
  return answered;
}

function replyView([kind, content]) {
  if (kind !== "array")
    return h(`pre.is-${kind}`, {}, kind === "string" && !content.includes("\n") ? `"${content}"` : content);
  if (!content.length) return h("pre.quiet", {}, "(empty array)");
  return h(
    "div",
    {},
    content.map((each, index) => h("div.reply-item", {}, h("span.mono.quiet", {}, `${index + 1})`), replyView(each))),
  );
}

function resultTable({ total, columns, rows, has_keys: hasKeys }, db) {
  const cells = rows.map((row) =>
    row.map((text, index) =>
      hasKeys && !index ? h("a", { href: link("keys", { key: text, keydb: db }) }, text) : text,
    ),
  );
  return [
    h("p.quiet", {}, hasKeys ? `${count(rows.length)} of ${total} results` : plural(rows.length, "row")),
    rows.length > 0 &&
      table(
        "Results",
        columns.map((name) => [name || " ", ".data"]),
        cells,
      ),
  ];
}

const helpView = (command) => [
  h("code", {}, h("strong", {}, command.name), ` ${command.syntax}`),
  h("p.quiet", {}, `${command.summary} ${command.complexity}`),
];

export function consoleView(main, signal) {
  let commands = [],
    indexes = [],
    suggestions = [],
    chosen = -1,
    historyIndex = lines.length;
  // The last SELECT holds. Without one, only an address that names a database changes it.
  // This is stored for the tab, because a visit to the Servers view loads the page again.
  const storageKey = `database ${state.overview.workspace} ${source().kind}`;
  const earlier = JSON.parse(sessionStorage.getItem(storageKey));
  const named = parameter("db") === null ? null : database();
  let db = (sessionStorage.getItem(`${storageKey} selected`) ? earlier : named) ?? earlier ?? database() ?? 0;
  const reminder = h("div");
  if (named !== null && named !== db)
    fill(reminder, notice(`Commands still go to database ${db}. To change that, run SELECT ${named}.`, "warning"));
  else if (earlier !== null && earlier !== db) fill(reminder, notice(`Commands now go to database ${db}.`, "warning"));
  let accepted = db, // the database to return to if the server refuses a SELECT
    lastSelect = null;
  if (!logs.has(source()))
    logs.set(source(), h("div.card.log.scroll", { role: "log", "aria-label": "Replies", tabindex: 0 }));
  const log = logs.get(source());
  const list = h("ul.card", { id: "suggestions", role: "listbox", "aria-label": "Completions", hidden: true });
  const help = h("div", { id: "help" }),
    label = h("label.mono.quiet", { for: "command" });
  const input = h("input.search.mono", {
    id: "command",
    role: "combobox",
    "aria-label": "Command",
    "aria-controls": "suggestions",
    "aria-expanded": "false",
    "aria-autocomplete": "list",
    "aria-describedby": "help",
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: "false",
    placeholder: "Type a command",
    value: parameter("command") ?? "",
    oninput: () => suggest(),
    onkeydown,
    onblur: () => suggest(false),
  });
  const onsubmit = (event) => {
    event.preventDefault();
    submit(input.value.trim());
  };
  main.append(
    log,
    reminder,
    h(
      "form.bar.prompt",
      { onsubmit },
      list,
      label,
      input,
      h("button.primary", { type: "submit" }, "Run"),
      button("Clear", welcome),
    ),
    help,
  );

  function welcome() {
    const examples = [
      "DBSIZE",
      "INFO memory",
      "HELP ZRANGE",
      ...indexes.slice(0, 5).map((name) => `FT.SEARCH ${name} *`),
    ];
    fill(
      log,
      empty(
        source().writable ? "Console" : "Read-only console",
        [
          h("kbd", {}, "Tab"),
          " completes, and ",
          h("kbd", {}, "↑"),
          " recalls earlier commands. Search queries are shown as tables.",
        ],
        examples.map((line) => [button(line, () => submit(line), ".small"), " "]),
      ),
    );
  }

  const commandOf = (text) =>
    commands.findLast((each) => `${text.trimStart().toUpperCase()} `.startsWith(`${each.name} `));

  function candidates(text) {
    const typed = text.trimStart().toUpperCase(),
      command = commandOf(text);
    const names = commands.filter(
      (each) =>
        typed &&
        each.name.startsWith(typed) &&
        each.name !== typed &&
        (typed.includes(" ") || !each.name.includes(" ")),
    );
    if (names.length || !command)
      return names.map((each) => ({ line: `${each.name} `, text: each.name, detail: each.summary }));
    const word = text.slice(text.lastIndexOf(" ") + 1),
      before = text.slice(0, text.length - word.length);
    const wantsIndex = command.name.startsWith("FT.") && before.trim().toUpperCase() === command.name;
    const words = wantsIndex ? indexes : word && before ? command.options : [];
    return words
      .filter((each) => each.toUpperCase().startsWith(word.toUpperCase()) && each !== word)
      .map((each) => ({ line: `${before}${each} `, text: each, detail: wantsIndex ? "search index" : "" }));
  }

  function suggest(isOpen = true) {
    suggestions = isOpen ? candidates(input.value).slice(0, SUGGESTIONS_MAX) : [];
    fill(
      list,
      suggestions.map((each, index) =>
        h(
          "li",
          {
            id: `suggestion-${index}`,
            role: "option",
            onmousedown: (event) => {
              event.preventDefault();
              accept(index);
            },
          },
          h("code", {}, each.text),
          h("span.quiet", {}, each.detail),
        ),
      ),
    );
    list.hidden = !suggestions.length;
    input.setAttribute("aria-expanded", !list.hidden);
    choose(-1);
    const command = commandOf(input.value);
    fill(help, command && helpView(command));
  }

  function choose(index) {
    chosen = index;
    [...list.children].forEach((item, at) => item.setAttribute("aria-selected", at === index));
    if (index < 0) input.removeAttribute("aria-activedescendant");
    else input.setAttribute("aria-activedescendant", `suggestion-${index}`);
  }

  function accept(index) {
    input.value = suggestions[index].line;
    suggest();
  }

  function onkeydown(event) {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (step && suggestions.length)
      choose((Math.max(chosen, step < 0 ? 0 : -1) + step + suggestions.length) % suggestions.length);
    else if (step) {
      historyIndex = Math.max(0, Math.min(historyIndex + step, lines.length));
      input.value = lines[historyIndex] ?? "";
      suggest(false);
    } else if (
      suggestions.length &&
      ((event.key === "Tab" && !event.shiftKey) || (event.key === "Enter" && chosen >= 0))
    )
      accept(Math.max(chosen, 0));
    else if (event.key === "Escape") suggest(false);
    else return;
    event.preventDefault();
  }

  function useDatabase(number) {
    db = number;
    sessionStorage.setItem(storageKey, db);
    label.textContent = `db ${db}`;
    history.replaceState(null, "", amended({ db }));
  }

  // The number holds at once, so that a command typed before a refusal fails too, instead of using another database.
  function selectDatabase(number) {
    const reply = (lastSelect = h("div", {}, h("p.quiet", {}, "Running…")));
    useDatabase(number);
    sessionStorage.setItem(`${storageKey} selected`, "yes");
    fill(reminder);
    inTurn("console/select", { db, source: parameter("source") }).then(
      () => {
        accepted = number;
        fill(reply, h("pre.is-status", {}, `Commands now go to database ${number}.`));
      },
      (error) => {
        const isCurrent = !signal.aborted && reply === lastSelect;
        if (isCurrent) useDatabase(accepted);
        fill(
          reply,
          h("pre.is-error", {}, error.message),
          isCurrent && h("p.quiet", {}, `Commands still go to database ${db}.`),
        );
      },
    );
    return reply;
  }

  function localReply(line) {
    const [first, ...rest] = line.toUpperCase().split(/\s+/),
      topic = rest.join(" ");
    if (first === "SELECT")
      return /^\d{1,9}$/.test(topic)
        ? selectDatabase(Number(topic))
        : h("pre.is-error", {}, "SELECT takes the number of a database.");
    if (first !== "HELP") return null;
    const found = commands.filter(
      (each) => `${each.name} `.startsWith(`${topic} `) || `@${each.group}`.toUpperCase() === topic,
    );
    const groups = [...new Set(commands.map((each) => `@${each.group}`))].sort().join(" ");
    return found.length
      ? found.map((each) => h("div", {}, helpView(each)))
      : h("p", {}, `Type HELP and a command, or a group: ${groups}`);
  }

  async function run(request, result, elapsed) {
    fill(result, h("p.quiet", {}, "Running…"));
    try {
      const answer = await (WHILE_BUSY.test(request.line) ? api : inTurn)("console", request);
      elapsed.textContent = `${answer.elapsed_ms.toFixed(1)} ms`;
      fill(
        result,
        answer.replies.map((each) => [
          each.node && h("p.quiet", {}, each.node),
          each.table ? resultTable(each.table, answer.index_db) : replyView(each.reply),
        ]),
      );
    } catch (error) {
      const again = () => {
        input.focus();
        run({ ...request, confirmed: true }, result, elapsed);
      };
      const isCurrent = !signal.aborted && log.lastChild === result.parentNode;
      fill(
        result,
        error.needsConfirmation
          ? notice(error.message, "warning", isCurrent ? button("Run anyway", again, ".small") : NOT_RUN)
          : h("pre.is-error", {}, error.message),
      );
    }
    result.parentNode.scrollIntoView({ block: "start" });
  }

  // A confirmation counts the keys of one moment, so it ends with the next command or a visit to another view.
  function withdrawConfirmation() {
    log.querySelector(".notice button")?.replaceWith(NOT_RUN);
  }

  function submit(line) {
    if (!line) return;
    withdrawConfirmation();
    if (lines.at(-1) !== line) lines.push(line);
    historyIndex = lines.length;
    input.value = "";
    suggest(false);
    if (line.toUpperCase() === "CLEAR") return welcome();
    log.querySelector(".empty")?.remove();
    if (log.children.length >= EXCHANGES_MAX) log.firstChild.remove();
    const local = localReply(line),
      result = h("div.result", {}, local),
      elapsed = h("span.quiet");
    log.append(
      h(
        "div.exchange.stack",
        {},
        h(
          "div.bar.title",
          {},
          h("code.command.grow", {}, line.slice(0, 2000)),
          !local && h("span.quiet", {}, `db ${db}`),
          elapsed,
        ),
        result,
      ),
    );
    log.lastChild.scrollIntoView({ block: "start" });
    if (!local) run({ line, db, source: parameter("source") }, result, elapsed);
  }

  signal.addEventListener("abort", withdrawConfirmation);
  useDatabase(db);
  if (!log.firstChild) welcome();
  log.scrollTop = log.scrollHeight;
  input.focus();
  api("console/commands", {}, signal).then(
    (answer) => {
      ({ commands, indexes } = answer);
      input.dataset.ready = "";
      if (log.querySelector(".empty")) welcome();
      suggest(document.activeElement === input);
    },
    (error) => signal.aborted || fill(help, notice(error.message, "error")),
  );
}
