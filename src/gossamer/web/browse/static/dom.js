// Builds elements. Strings always become text nodes: the page never parses markup.

export function h(tag, attributes = {}, ...children) {
  const [name, ...classes] = tag.split(".");
  const isSvg = name === "svg" || name === "path";
  const element = isSvg ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name);
  element.classList.add(...classes);
  for (const [key, value] of Object.entries(attributes)) {
    if (value === undefined || value === null || value === false) continue;
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else if (key === "style") for (const entry of Object.entries(value)) element.style.setProperty(...entry);
    else if (key === "value") element.value = value;
    else element.setAttribute(key, value === true ? "" : value);
  }
  return fill(element, ...children);
}

// Replaces the children. Arrays are flattened; false, null and undefined are left out.
export function fill(element, ...children) {
  element.replaceChildren(...children.flat(Infinity).filter((child) => child || child === 0));
  return element;
}

// The same, but the focus returns to the control with the same address or text.
export function refill(element, ...children) {
  const identity = (control) =>
    control.getAttribute("aria-label") ?? control.getAttribute("href") ?? control.textContent;
  const focused = element.contains(document.activeElement) && identity(document.activeElement);
  const offsets = [...element.querySelectorAll(".scroll")].map((each) => each.scrollTop);
  fill(element, ...children);
  element.querySelectorAll(".scroll").forEach((each, index) => {
    each.scrollTop = offsets[index] ?? 0;
  });
  if (focused === false) return;
  const controls = [...element.querySelectorAll("a, button:enabled, input, [tabindex]")];
  (controls.find((each) => identity(each) === focused) ?? element).focus({ preventScroll: true });
}

export const button = (text, onclick, classes = "", attributes = {}) =>
  h(`button${classes}`, { type: "button", onclick, ...attributes }, text);

export const notice = (text, kind = "", ...more) =>
  h(`p.notice${kind && `.${kind}`}`, { role: kind === "error" ? "alert" : null }, text, more);

export const empty = (title, ...lines) =>
  h(
    "div.empty",
    {},
    h("h2", {}, title),
    lines.map((line) => h("p", {}, line)),
  );

export const properties = (pairs) =>
  h(
    "dl",
    {},
    pairs.filter((pair) => pair?.[1]).map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))),
  );

export function select(label, options, value, onchange) {
  const element = h(
    "select",
    { "aria-label": label, onchange: () => onchange?.(element.value) },
    options.map(([each, text]) => h("option", { value: each }, text)),
  );
  element.value = value;
  return element;
}

export function segments(label, options, value, onchange) {
  const buttons = options.map(([each, text]) =>
    button(
      text,
      () => {
        buttons.forEach((other, index) => other.setAttribute("aria-pressed", options[index][0] === each));
        onchange(each);
      },
      "",
      { "aria-pressed": String(each === value) },
    ),
  );
  return h("div.segments", { role: "group", "aria-label": label }, buttons);
}

// A column is [title, classes]; a row is a list of cells.
export function table(label, columns, rows) {
  const head = columns.map(([title, classes = ""]) =>
    h(`th${classes}`, { scope: "col" }, title || h("span.visually-hidden", {}, "Actions")),
  );
  const body = rows.map((cells) =>
    h(
      "tr",
      {},
      columns.map(([, classes = ""], index) => h(`td${classes}`, {}, cells[index])),
    ),
  );
  return h(
    "div.scroll",
    { role: "group", "aria-label": label, tabindex: 0 },
    h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body)),
  );
}

let toastTimer;
export function toast(text) {
  const element = document.getElementById("toast");
  element.textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => element.replaceChildren(), 4000);
}

// Shows a modal dialog. It closes when `submit` returns, unless that throws or returns false. If the server asks for
// a confirmation, a separate button calls `submit(true)`.
export function dialog(title, content, { action, submit, danger = false } = {}) {
  const errors = h("div");
  const confirm = action && h(`button.primary${danger ? ".danger" : ""}`, { type: "submit" }, action);
  const cancel = button(action ? "Cancel" : "Close", () => element.close(), "", { autofocus: danger });
  const closed = new AbortController();
  async function send(confirmed) {
    if (confirm.disabled) return;
    confirm.disabled = true;
    cancel.textContent = "Close"; // a request that was sent cannot be taken back
    fill(errors);
    try {
      if ((await submit(confirmed)) !== false) element.close();
    } catch (error) {
      if (!element.open) return toast(error.message);
      // The second half of a double click may land on this button.
      const anyway = button(`${action} anyway`, (event) => event.detail < 2 && send(true), ".small");
      fill(errors, error.needsConfirmation ? notice(error.message, "warning", anyway) : notice(error.message, "error"));
      errors.firstChild.role = "alert";
      confirm.disabled = false;
      cancel.textContent = "Cancel";
    }
  }
  const onsubmit = (event) => {
    event.preventDefault();
    send(false);
  };
  const onkeydown = (event) => action && event.key === "Enter" && (event.ctrlKey || event.metaKey) && onsubmit(event);
  const element = h(
    "dialog",
    {
      "aria-label": title,
      onclose: () => {
        element.remove();
        closed.abort();
      },
    },
    h(
      "form.stack",
      { onsubmit, onkeydown },
      h("h2", {}, title),
      content,
      errors,
      h("div.bar.buttons", {}, cancel, confirm),
    ),
  );
  document.body.append(element);
  element.showModal();
  return { element, confirm, cancel, errors, signal: closed.signal };
}
