// Makes elements, and brings what is shown in line with newly made ones.
//
// Text from documents becomes text nodes and attribute values only, never markup. Elements that stay
// keep their focus, selection and scroll position.

import { visible } from "./format.js";

const SVG = "http://www.w3.org/2000/svg";

/** An element: `vars` are CSS variables; absent children are left out. */
export function h(tag, attributes = {}, ...children) {
  return build(document.createElement(tag), attributes, children);
}

/** The same within an SVG. */
export function svg(tag, attributes = {}, ...children) {
  return build(document.createElementNS(SVG, tag), attributes, children);
}

/** A name from outside: its direction of writing does not reorder what stands beside it. */
export const name = (text) => h("bdi", { title: text.length > 24 ? text : null }, text);

/** A message in which backticks enclose code. */
export const withCode = (text) =>
  visible(text).split("`").map((part, at) => (at % 2 === 1 ? h("code", {}, part) : part));

function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === undefined || value === null || value === false) continue;
    if (name === "vars") {
      for (const [variable, set] of Object.entries(value)) {
        element.style.setProperty(`--${variable}`, String(set));
      }
    } else {
      element.setAttribute(name, value === true ? "" : String(value));
    }
  }
  element.append(...children.flat(9).filter(isShown));
  return element;
}

const isShown = (child) => child !== undefined && child !== null && child !== false && child !== "";

/** Gives `place` these children, and reuses those that are there. */
export function show(place, ...children) {
  const fresh = document.createDocumentFragment();
  fresh.append(...children.flat(9).filter(isShown));
  alignChildren(place, fresh);
}

function alignChildren(old, fresh) {
  const keyed = new Map();
  const staying = new Set([...fresh.children].map((child) => child.dataset.key));
  for (const child of [...old.children].filter((one) => one.dataset.key)) {
    // Removing these first saves moving the others, which would take their focus.
    if (staying.has(child.dataset.key)) keyed.set(child.dataset.key, child);
    else child.remove();
  }
  let at = old.firstChild;
  for (const next of [...fresh.childNodes]) {
    const key = next.dataset?.key;
    const same = key ? keyed.get(key) : at;
    if (same && isAlike(same, next)) {
      keyed.delete(key);
      at = withoutUnkeyed(at, same);
      if (same === at) at = at.nextSibling;
      else old.insertBefore(same, at);
      align(same, next);
    } else {
      old.insertBefore(next, at);
    }
  }
  while (at) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
}

/** Removes the siblings without a key from `first` on, up to `end`, and returns the next one. */
function withoutUnkeyed(first, end) {
  let at = first;
  while (at && at !== end && !at.dataset?.key) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
  return at;
}

function isAlike(one, other) {
  return one.nodeName === other.nodeName && one.dataset?.key === other.dataset?.key;
}

function align(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    // The policy refuses the attribute, not the property.
    if (name === "style") {
      if (old.style.cssText !== fresh.style.cssText) old.style.cssText = fresh.style.cssText;
    } else if (old.getAttribute(name) !== value) {
      old.setAttribute(name, value);
    }
  }
  // What a user typed stays.
  if (!old.matches("input, textarea")) alignChildren(old, fresh);
}
