// Reduces a search query to keywords, so that a question such as "Can I do a canary release?" finds its page.
//
// The theme searches for every word of a query as a prefix, and skips lunr's stop word filter and stemmer when it does
// so. The word "a" would then match every word that starts with "a". docs/hooks.py puts this file in front of the
// theme's search worker, so this listener changes the query before the worker reads it.
addEventListener("message", ({ data: message }) => {
  const QUERY = 2; // The type of the theme's query message.
  if (message.type !== QUERY) return;
  const words = message.data.toLowerCase().split(lunr.tokenizer.separator).filter(Boolean);
  const meaningful = words.filter((word) => word.length > 1 && lunr.stopWordFilter(word));
  const specific = meaningful.filter((word) => !/^workflows?$/.test(word)); // Almost every page has this word.
  const keywords = specific.length > 0 ? specific : meaningful;
  const stem = (word) => lunr.stemmer(new lunr.Token(word)).toString();
  const terms = keywords.map((word) => `${stem(word)}^1`); // The theme matches a word with a boost as a whole word.
  // The user may still be typing the last word, so it matches as a prefix.
  const last = keywords.length > 0 ? keywords.at(-1) : words.at(-1);
  if (last && message.data.toLowerCase().endsWith(last)) terms.splice(-1, 1, stem(last));
  lunr.Pipeline.prototype.runString = (term) => [term]; // Stemming a stem again would shorten it further.
  message.data = terms.join(" ");
});
