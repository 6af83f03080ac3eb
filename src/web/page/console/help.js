// The syntax and the summary of each command, from COMMAND DOCS. They give the console its help and its completion.

import { request } from "../api.js";
import { toText } from "../bytes.js";
import { checked, itemsOf, mapOf, textOf } from "../commands.js";

/** @typedef {{ name: string, syntax: string, summary: string, details: string[], group: string, words: string[] }} Help */

/** By the name in upper case, such as `CONFIG GET`. `words` has the subcommands or the options. @type {Map<string, Help>} */
const commands = new Map();

/** Returns the syntax of an argument, and adds its options to `words`. @param {Reply} reply @param {Set<string>} words @returns {string} */
function syntaxOf(reply, words) {
  const argument = mapOf(reply);
  const [type, token] = [textOf(argument.get("type")), textOf(argument.get("token"))];
  const flags = itemsOf(argument.get("flags")).map(textOf);
  const parts = itemsOf(argument.get("arguments")).map((part) => syntaxOf(part, words));
  if (token) words.add(token);
  let value = parts.length ? parts.join(type === "oneof" ? " | " : " ") : textOf(argument.get("display_text"));
  if (type === "pure-token") value = "";
  else if (type === "oneof" && (token || !flags.includes("optional"))) value = `<${value}>`;
  const once = `${token} ${value}`.trim();
  const all = flags.includes("multiple")
    ? `${once} [${flags.includes("multiple_token") ? once : value || once} ...]`
    : once;
  return flags.includes("optional") ? `[${all}]` : all;
}

/** @param {Reply | undefined} docs @returns {string[]} The last word of each name. */
function addCommands(docs) {
  return [...mapOf(docs)].map(([fullName, reply]) => {
    const [name, doc] = [fullName.toUpperCase().replace("|", " "), mapOf(reply)];
    const words = new Set(addCommands(doc.get("subcommands")));
    const syntax = words.size ? ["subcommand"] : itemsOf(doc.get("arguments")).map((part) => syntaxOf(part, words));
    const [summary, group, module] = ["summary", "group", "module"].map((field) => toText(textOf(doc.get(field))));
    const details = Object.entries({ complexity: "Time", replaced_by: "Replaced by" })
      .filter(([field]) => doc.has(field))
      .map(([field, label]) => `${label}: ${toText(textOf(doc.get(field)))}`);
    const help = { name, syntax: [name, ...syntax].join(" "), summary, details, words: [...words] };
    commands.set(name, { ...help, group: (module || group).toLowerCase() });
    return name.slice(name.indexOf(" ") + 1);
  });
}

/** Reads the command table, unless it is known. */
export async function loadHelp() {
  if (!commands.size) addCommands(checked((await request("command-docs", {})).replies[0]));
}

/** Returns the help for the command with which the words begin. @param {string[]} words */
export function findHelp(words) {
  const [first, second] = words.map((word) => word.toUpperCase());
  return commands.get(`${first} ${second}`) ?? commands.get(first);
}

/** Returns the commands or options that begin with the last word. @param {string[]} words */
export function completions(words) {
  const [before, start] = [words.slice(0, -1), words[words.length - 1].toUpperCase()];
  if (before[0]?.toUpperCase() === "HELP") return completions(words.slice(1));
  const known = before.length ? (findHelp(before)?.words ?? []) : [...commands.keys(), "HELP", "CLEAR"];
  return known.filter((word) => word.toUpperCase().startsWith(start) && !word.includes(" ")).sort();
}

/** Returns the text for the console's command HELP. @param {string[]} topic */
export function helpText(topic) {
  const [help, all] = [findHelp(topic), [...commands.values()]];
  /** @param {Help[]} some */
  const lines = (some) => some.map(({ name, summary }) => `${name.padEnd(24)} ${summary}`);
  if (help) {
    const subcommands = all.filter(({ name }) => name.startsWith(`${help.name} `));
    return [help.syntax, help.summary, ...help.details, ...lines(subcommands)].join("\n");
  }
  const members = all.filter(({ group }) => `@${group}` === topic[0]?.toLowerCase());
  if (members.length) return lines(members).join("\n");
  return [
    ...(topic.length ? [`There is no command or group ${toText(topic[0])}.`] : []),
    "HELP SET explains a command. CLEAR empties the console.",
    `HELP @hash lists a group: ${[...new Set(all.map(({ group }) => `@${group}`))].sort().join(" ")}`,
  ].join("\n");
}
