// Numbers, times and names as text. An absent value is unknown, and shown as a dash.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const tenths = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const clock = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit" });
const seconds = new Intl.DateTimeFormat("en-GB", {
  hour: "2-digit", minute: "2-digit", second: "2-digit",
});
const day = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });
const calendar = new Intl.DateTimeFormat("en-GB", {
  day: "numeric", month: "short", year: "numeric",
});

export const UNKNOWN = "–";

/** Keeps a number and its unit on one line. */
const SPACE = "\u00a0";

export const isKnown = (value) => value !== undefined && value !== null;

/** 4,210 or 0.4. */
export function count(value) {
  if (!isKnown(value)) return UNKNOWN;
  return value < 10 && value > 0 ? tenths.format(Math.max(value, 0.1)) : whole.format(value);
}

/** A share as percent, with two places where it is small and never 0 where it is not. */
export function percent(share) {
  if (!isKnown(share)) return UNKNOWN;
  const value = share * 100;
  if (value <= 0) return `0${SPACE}%`;
  if (value < 0.01) return `< 0.01${SPACE}%`;
  if (value >= 99.95) return `100${SPACE}%`;
  return `${value < 0.1 ? value.toFixed(2) : value < 10 ? trim(value.toFixed(1))
    : Math.min(99, Math.round(value))}${SPACE}%`;
}

/** 0.4 ms, 38 ms, 1.2 s. */
export function duration(ms) {
  if (!isKnown(ms)) return UNKNOWN;
  if (ms < 10) return `${trim(ms.toFixed(1))}${SPACE}ms`;
  if (ms < 1000) return `${Math.round(ms)}${SPACE}ms`;
  if (ms < 60_000) return `${trim((ms / 1000).toFixed(1))}${SPACE}s`;
  if (ms < 3_600_000) return `${Math.round(ms / 60_000)}${SPACE}min`;
  if (ms < 172_800_000) return `${Math.round(ms / 3_600_000)}${SPACE}h`;
  return `${Math.round(ms / 86_400_000)}${SPACE}days`;
}

const trim = (text) => text.replace(/\.0$/, "");

/** 22:26, with the day where it is not today's. */
export function time(at) {
  const date = new Date(at);
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? clock.format(date) : `${day.format(date)}, ${clock.format(date)}`;
}

/** The time zone of all times on the page, such as UTC+1: commands and logs have UTC. */
export const zone = new Intl.DateTimeFormat("en-GB", { timeZoneName: "shortOffset" })
  .formatToParts().find((part) => part.type === "timeZoneName").value
  .replace("GMT", "UTC").replace(/\+0$/, "");

export const exactTime = (at) => seconds.format(new Date(at));

/** 12 Mar 2027. */
export const date = (at) => calendar.format(new Date(at));

/** "in 12 days" or "40 s ago". `now` is the document's time: the browser's clock can be wrong. */
export function relative(at, now) {
  const distance = Math.abs(at - now);
  if (distance < 1_000) return "just now";
  const span = duration(Math.round(distance / 1_000) * 1_000);
  return at > now ? `in ${span}` : `${span} ago`;
}

export const plural = (number, one, many = `${one}s`) =>
  `${whole.format(number)} ${number === 1 ? one : many}`;

// Control characters, and those that change the direction of text: the set that the commands escape.
const CONTROL =
  /[\u0000-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]|\udb40[\udc01-\udc7f]/g;

/** A name from a rule, node or target, with its invisible characters visible. */
export function visible(text) {
  return String(text ?? "").replace(CONTROL, (found) =>
    [...Array(found.length).keys()]
      .map((at) => `\\u${found.charCodeAt(at).toString(16).padStart(4, "0")}`).join(""));
}

/** A target's URL as it fits a table. */
export const shortUrl = (url) => visible(url).replace(/^http:\/\//, "");

/** A state or a cause of the document, such as `shut_down`, in words. */
export const words = (text) => visible(text).replaceAll("_", " ");

export const regionName = (region) => (region ? visible(region) : "no region");

/** "a, b and 3 more", of a list that has `total` entries. */
export function someOf(names, most, total = names.length) {
  const shown = names.slice(0, most).map(visible);
  return shown.join(", ") + (total > shown.length ? ` and ${count(total - shown.length)} more` : "");
}

export const sumOf = (items, valueOf) => items.reduce((sum, item) => sum + (valueOf(item) ?? 0), 0);

/** 812 KiB, 38 MiB, 1.5 GiB. */
export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  return `${count(bytes / 1024 ** power)}${SPACE}${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

const CHARACTER_WIDTH = 7.3;

/** The pixels that a text takes in a picture. */
export const widthOf = (text) => text.length * CHARACTER_WIDTH;

/** A text in lines of at most this many pixels, which end after punctuation where they can. */
export function wrapped(text, width) {
  const room = Math.max(2, Math.floor(width / CHARACTER_WIDTH));
  return text.match(new RegExp(`.{1,${room}}$|.{1,${room - 1}}\\W|.{1,${room}}`, "gu")) ?? [];
}

/** What fits of each name into this many pixels. Their ends go, unless only those tell them apart. */
export function abbreviated(names, width) {
  const room = Math.floor(width / CHARACTER_WIDTH);
  const cut = (shorten) => names.map((text) => (text.length <= room ? text : shorten(text)));
  const starts = cut((text) => `${text.slice(0, room - 1)}…`);
  return new Set(starts).size === names.length ? starts : cut((text) => `…${text.slice(1 - room)}`);
}
