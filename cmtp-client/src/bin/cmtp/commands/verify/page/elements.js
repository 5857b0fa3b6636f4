// Builds elements. Nothing here parses markup, and the page's policy forbids it.

/** @typedef {Node | string | null | false} Child */
/** @typedef {"good" | "open" | "bad" | "plain"} Tone */

/**
 * Creates an element. Strings become text, with their invisible characters marked.
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name
 * @param {string} className
 * @param {Child[]} children
 */
export function make(name, className, ...children) {
  const element = document.createElement(name);
  if (className) element.className = className;
  for (const child of children) {
    if (child) element.append(typeof child === "string" ? visible(child) : child);
  }
  return element;
}

/**
 * Replaces the characters that could hide or reorder text with their code points.
 * @param {string} text
 */
function visible(text) {
  const fragment = document.createDocumentFragment();
  text.split(INVISIBLE).forEach((part, index) => {
    if (index % 2 === 0) return fragment.append(part);
    const point = (part.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0");
    fragment.append(make("mark", "", `U+${point}`));
  });
  return fragment;
}

/** @param {string} id */
export function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/** @param {Tone | "lock"} name */
export function icon(name) {
  const [svg, use] = ["svg", "use"].map(it => document.createElementNS("http://www.w3.org/2000/svg", it));
  svg.setAttribute("class", "icon");
  svg.setAttribute("aria-hidden", "true");
  use.setAttribute("href", `#icon-${name}`);
  svg.append(use);
  return svg;
}

/**
 * @param {string} label
 * @param {(button: HTMLButtonElement) => void} onClick
 */
export function button(label, onClick) {
  const element = make("button", "", label);
  element.type = "button";
  element.addEventListener("click", () => onClick(element));
  return element;
}

/**
 * @param {string} title
 * @param {Child[]} children
 */
export function card(title, ...children) {
  return make("section", "card", make("h2", "", title), ...children);
}

/**
 * Creates a list of names and values.
 * @param {string} className
 * @param {{ name: string, value: Child }[]} rows
 */
export function pairs(className, rows) {
  return make("dl", className, ...rows.map(it => make("div", "", make("dt", "", it.name), make("dd", "", it.value))));
}

/**
 * @param {number} number
 * @param {string} noun
 */
export function count(number, noun) {
  return `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
}

/** @param {string} clause */
export function sentence(clause) {
  return `${clause[0].toUpperCase()}${clause.slice(1)}.`;
}

/** Characters without a glyph, except for tabs, line ends and the selector of an emoji. */
const INVISIBLE = /((?![\t\n]|\r\n|(?<=\p{Extended_Pictographic})\ufe0f)[\p{C}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}])/u;
