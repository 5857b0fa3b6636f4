// Elements of the page. Text stays text: only `verify` makes markup.

export const one = selector => document.querySelector(selector);

export function make(name, properties, ...children) {
  const element = Object.assign(document.createElement(name), properties);
  element.append(...children);
  return element;
}

export const quiet = text => make("p", { className: "quiet" }, text);

// The markup of a verified exchange.
export function markup(html) {
  const whole = document.createElement("template");
  whole.innerHTML = html;
  return whole.content;
}

export function save(exchange) {
  return make("button", { onclick: () => download(exchange) }, "Save this exchange");
}

function download({ file, id }) {
  const link = make("a", { href: URL.createObjectURL(new Blob([file])), download: `${id}.cmtp` });
  link.click();
  URL.revokeObjectURL(link.href);
}

export function facts(rows) {
  return make("dl", {}, ...rows.flatMap(([name, ...text]) => [make("dt", {}, name), make("dd", {}, ...text)]));
}

// A page of rows, and a button for the next; whose list it is gives `most` at most.
export function table(heads, rows, most = Infinity) {
  const line = cells => make("tr", {}, ...cells.map((text, at) => {
    const cell = make("td", {}, text);
    // Where rows are stacked there are no columns to stand under.
    cell.dataset.head = heads[at];
    return cell;
  }));
  const body = make("tbody", {});
  const more = make("button", { onclick: next });
  function next() {
    const shown = body.children.length;
    body.append(...rows.slice(shown, shown + PAGE).map(line));
    const left = rows.length - body.children.length;
    more.hidden = left === 0;
    more.textContent = `Show ${Math.min(left, PAGE)} more of ${rows.length}`;
  }
  next();
  const head = make("thead", {}, make("tr", {}, ...heads.map(head => make("th", { scope: "col" }, head))));
  const end = rows.length < most ? [] : [quiet(`The node lists ${most.toLocaleString()} at most: there may be more.`)];
  return make("div", {}, make("table", {}, head, body), more, ...end);
}

// A line to write in, and what is done with it.
export function question(label, placeholder, button, value, done) {
  const input = make("input", { placeholder, value, required: true, spellcheck: false, autocapitalize: "none", autocomplete: "off" });
  const onsubmit = event => {
    event.preventDefault();
    done(input.value.trim());
  };
  return make("form", { onsubmit }, make("label", {}, label, input), make("button", {}, button));
}

// What `shown` makes of what is asked for, or the sentence that says why there is nothing.
export async function part(asked, shown) {
  try {
    return shown(await asked);
  } catch (error) {
    return [make("p", { className: "open" }, error.message)];
  }
}

export const moment = time => new Date(time).toLocaleString();

// Rows that are shown at once.
const PAGE = 100;
