// The table of the types of values, by their names in TYPE.

import { array, hash, list, set, sortedSet, stream, vectorSet } from "./collections.js";
import { elementTable } from "./element_table.js";
import { jsonView } from "./json_tree.js";
import { seriesView } from "./series.js";
import { stringView } from "./string.js";
import { quantiles, settings, suggestions, summary, topItems } from "./summaries.js";

/**
 * @typedef {object} ValueType
 * @property {string} label
 * @property {[string, string]} [length] The command that returns the length, and the word for its unit.
 * @property {(key: import("./open_key.js").OpenKey) => import("./open_key.js").View} view
 */

/** @param {import("./collections.js").Describe} describe @returns {ValueType["view"]} */
const tableOf = (describe) => (key) => elementTable(key, describe(key));

/** @type {Record<string, ValueType>} */
export const TYPES = {
  string: { label: "String", length: ["STRLEN", "byte"], view: stringView },
  hash: { label: "Hash", length: ["HLEN", "field"], view: tableOf(hash) },
  list: { label: "List", length: ["LLEN", "element"], view: tableOf(list) },
  set: { label: "Set", length: ["SCARD", "member"], view: tableOf(set) },
  zset: { label: "Sorted set", length: ["ZCARD", "member"], view: tableOf(sortedSet) },
  stream: { label: "Stream", length: ["XLEN", "entry"], view: tableOf(stream) },
  array: { label: "Array", length: ["ARCOUNT", "element"], view: tableOf(array) },
  "ReJSON-RL": { label: "JSON", view: jsonView },
  "TSDB-TYPE": { label: "Time series", view: seriesView },
  vectorset: { label: "Vector set", length: ["VCARD", "element"], view: tableOf(vectorSet) },
  "MBbloom--": { label: "Bloom filter", view: summary(settings("BF.INFO")) },
  MBbloomCF: { label: "Cuckoo filter", view: summary(settings("CF.INFO")) },
  "CMSk-TYPE": { label: "Count-min sketch", view: summary(settings("CMS.INFO")) },
  "TopK-TYPE": { label: "Top-K", view: summary(settings("TOPK.INFO"), topItems) },
  "TDIS-TYPE": { label: "t-digest", view: summary(settings("TDIGEST.INFO"), quantiles) },
  trietype0: { label: "Suggestions", length: ["FT.SUGLEN", "suggestion"], view: summary(suggestions) },
};
