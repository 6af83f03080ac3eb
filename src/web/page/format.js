// Formats numbers for people.

const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** @param {number} value @param {number} step @param {string[]} units */
function scaled(value, step, units) {
  const power = Math.min(Math.floor(Math.log(Math.max(value, 1)) / Math.log(step)), units.length - 1);
  return SHORT.format(value / step ** power) + units[power];
}

/** @param {number} value */
export const exact = (value) => value.toLocaleString("en");
/** @param {number} value */
export const count = (value) => scaled(Math.round(value), 1000, ["", "k", "M", "G"]);
/** @param {number} value */
export const bytes = (value) => scaled(value, 1024, [" B", " KB", " MB", " GB", " TB"]);
/** @param {number} us */
export const duration = (us) => scaled(us, 1000, [" µs", " ms", " s"]);
/** @param {number} value */
export const percent = (value) => `${SHORT.format(value)} %`;
/** @param {number} value @param {string} noun */
export const counted = (value, noun) => `${exact(value)} ${noun}${value === 1 ? "" : "s"}`;
/** @param {number[]} values */
export const sum = (values) => values.reduce((total, value) => total + value, 0);

/** The format of each measure of slots. @type {Record<string, (value: number) => string>} */
export const MEASURES = {
  slots: (value) => counted(value, "slot"),
  keys: (value) => counted(value, "key"),
  memory: bytes,
  load: (value) => `${duration(value)} of CPU`,
};
