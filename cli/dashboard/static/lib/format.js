// Formats numbers, times and commands as text. A missing value is shown as a dash.

const NONE = "–";
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const TIME_UNITS = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];
const whole = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, maximumFractionDigits: 3, roundingPriority: "lessPrecision" });

export const count = (value) => (value == null ? NONE : whole.format(value));

export const decimal = (value) => (value == null ? NONE : short.format(value));

export const plural = (number, word, many = `${word}s`) => `${count(number)} ${number === 1 ? word : many}`;

export function bytes(value) {
  if (value == null) return NONE;
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), BYTE_UNITS.length - 1);
  const scaled = value / 1024 ** power;
  return `${scaled < 1000 ? decimal(scaled) : Math.round(scaled)} ${BYTE_UNITS[power]}`;
}

export const cores = (value) => (value == null ? NONE : `${decimal(value)} ${value === 1 ? "core" : "cores"}`);

/** Formats seconds in the largest unit that they fill, rounded down, such as "5 min". */
export function duration(seconds) {
  const [unit, size] = TIME_UNITS.find(([, size]) => seconds >= size) ?? TIME_UNITS.at(-1);
  return `${Math.floor(Math.max(seconds, 0) / size)} ${unit}`;
}

/**
 * Formats a time relative to now, such as "5 min ago" or "in 30 d". A few seconds ahead count as now, as clocks differ.
 */
export function ago(time) {
  if (!time) return NONE;
  const seconds = (Date.now() - new Date(time)) / 1000;
  return seconds < -10 ? `in ${duration(-seconds)}` : seconds < 1 ? "just now" : `${duration(seconds)} ago`;
}

export const dateTime = (time) => (time ? new Date(time).toLocaleString([], { dateStyle: "medium", timeStyle: "medium" }) : NONE);

const dayAndTime = new Intl.DateTimeFormat([], { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" });

/** Formats the time of a line in a log or a list of events, with its day. */
export const moment = (time) => dayAndTime.format(new Date(time));

export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** The ordinary words with which messages begin. Any other first word may be a name, whose spelling must stay. */
const FIRST_WORD = /^(a|add|all|an|another|any|cannot|check|give|have|invalid|it|its|no|none|nothing|only|open|remove|the|there|this|upgrade|user|waiting) /;

export const sentenceCase = (text) => (FIRST_WORD.test(text) ? capitalized(text) : text);

/** Returns a task's name without the node's ID, which the tasks of a global service have in place of a slot. */
export const taskName = (name) => name.replace(/\.[0-9a-z]{25}$/, "");

export const taskError = (text) => text.replace(/^task: /, "");

export const shortDigests = (text) => text.replace(/@sha256:(\w{12})\w*/g, "@$1");

/**
 * Returns `HOST/NAME` for a volume, and `HOST:/PATH` for a path of a host. `on_host` in common/volumes/names.py does
 * the same.
 */
export const onHost = (host, name) => (host ? `${host}${name.startsWith("/") ? ":" : "/"}${name}` : name);

/** Returns the regular expression that matches exactly `text`. */
export const patternOf = (text) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

/** Joins words into a command line, and quotes those that a shell would not read literally. */
export const command = (...words) =>
  words.map(String).map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`)).join(" ");
