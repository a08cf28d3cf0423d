// The site's search. The build makes the index with indexOptions, and the search dialog imports this file in place of
// MiniSearch, whose own queries cannot rank a section by how many of the typed words or their synonyms it has.
import MiniSearch from "minisearch";
import { stemmer } from "stemmer";
import { compounds, stopWords, synonyms, vagueWords } from "./words.js";

const compound = new RegExp(`\\b(${compounds.join("|").replaceAll(" ", "[ -]")})`, "g");

/** Splits a text into lowercase words. A compound is one word, however it is written. */
function tokenize(text) {
  const plain = text.toLowerCase().replace(/&#?\w+;|['’](s|t)\b/g, " ");
  return plain.replace(compound, (words) => words.replace(/[ -]/g, "")).match(/[\p{L}\p{N}]+/gu) ?? [];
}

/** Returns the stem of a word, or null for a stop word. The dialog highlights stems, so "policy" must give "polic". */
function processTerm(word) {
  if (stopWords.has(word)) return null;
  if (word.startsWith("customer")) return "customer"; // its stem is that of "custom"
  return word.length > 3 ? stemmer(word).replace(/(?<=...)[iy]$/, "") : word;
}

export const indexOptions = { tokenize, processTerm };

const stems = (text) => tokenize(text).map(processTerm).filter(Boolean);

const vagueStems = stems(vagueWords);

/** Returns the stems that the pages use for a typed one. */
function synonymsOf(stem) {
  return Object.entries(synonyms).flatMap(([ours, typed]) => (stems(typed).includes(stem) ? stems(ours) : []));
}

/** Returns the weight of a section: guides come first, then the reference, then the internals and the summaries. */
function weight(id) {
  if (/\/(#|internals\/|changelog|contents|contributing|overview)/.test(id)) return 0.2;
  if (/\/(commands|glossary|performance|threat-model)\./.test(id)) return 0.4;
  if (/\/(api|cli|limitations|migration-compatibility)\./.test(id)) return 0.7;
  if (/\/(lab|openvz|proxmox|simulate|terraform|tutorial)\./.test(id)) return 0.7; // they repeat other guides' subjects
  return 1;
}

/** Returns the best hit of a stem or one of its synonyms in each section, by the section's ID. */
function findWord(index, stem, isLast) {
  const find = (term, options) =>
    index.search(term, { processTerm: (same) => same, boost: { title: 4, titles: 1, text: 1.5 }, ...options });

  const exact = find(stem);
  const meant = synonymsOf(stem).flatMap((other) => find(other, { boostTerm: () => 0.7 }));
  const isKnown = exact.length + meant.length > 0;
  const guessed = isKnown ? [] : find(stem, { prefix: true, fuzzy: stem.length > 4 && 0.25 });
  const unfinished = isLast ? find(stem, { prefix: true, boostTerm: () => 0.5 }) : [];

  const hits = [...exact, ...meant, ...guessed, ...unfinished].sort((a, b) => a.score - b.score);
  return new Map(hits.map((hit) => [hit.id, hit]));
}

/** Returns a section's final score. It grows with the words found, and with the share of the heading that they are. */
function rank({ id, title, titles, score, found, match }) {
  const heading = stems(title);
  const share = heading.filter((stem) => Object.hasOwn(match, stem)).length / (heading.length + 1);
  const isPage = titles.length === 0;
  return score * found * (1 + share) * weight(id) * (isPage ? 1.3 : 1);
}

/** Returns the sections that have any word of the query, the best first. */
function search(index, query) {
  const words = [...new Set(stems(query))];
  const sections = new Map();
  for (const word of words) {
    const hits = findWord(index, word, word === words.at(-1));
    const rarity = Math.log(1 + index.documentCount / hits.size);
    const importance = vagueStems.includes(word) ? 0.4 : 1;
    for (const [id, hit] of hits) {
      const before = sections.get(id) ?? { score: 0, found: 0 };
      sections.set(id, {
        ...hit,
        score: before.score + hit.score * importance,
        found: before.found + rarity * importance,
        match: { ...before.match, ...hit.match },
      });
    }
  }
  const ranked = [...sections.values()].map((section) => ({ ...section, score: rank(section) }));
  return ranked.sort((a, b) => b.score - a.score);
}

export default {
  loadJSON(json, options) {
    const index = MiniSearch.loadJSON(json, { fields: options.fields, storeFields: options.storeFields });
    return { search: (query) => search(index, query) };
  },
};
