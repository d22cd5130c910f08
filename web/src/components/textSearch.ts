/** Compares search text with the text on the screen. */

/** Return the form in which texts are compared. Pasted text often differs in its spaces or the encoding of accents. */
export const searchForm = (text: string) => text.normalize("NFKC").toLowerCase().replace(/\s+/g, " ").trim()

/** Return whether the text contains the search text. */
export const containsText = (text: string, search: string) => searchForm(text).includes(searchForm(search))
