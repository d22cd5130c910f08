/** Finds things by their names, by the words that people have for them, and by their sentences; the best first. */

export interface Findable {
  name: string
  words: string[]
  does: string
  user?: boolean
}

const QUERY_MAX = 100
const FILLERS = new Set("a an the to of for in on from with and my i how do step some it is".split(" "))
/** What is found less well than by the beginning of a word is a guess. */
const SURE = 50
/** Of "redis command" the first word says more. */
const OF_PACKAGE = 20

const partsOf = (text: string) => text.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? []
const plain = (text: string) => partsOf(text).join(" ")

/** Whether one letter more, less or other, or two that are swapped, make the difference. */
export function isTypo(typed: string, meant: string): boolean {
  if (typed.length < 4) return false
  let at = 0
  while (at < typed.length && typed[at] === meant[at]) at++
  const [a, b] = [typed.slice(at), meant.slice(at)]
  const isSwap = a[0] === b[1] && a[1] === b[0] && a.slice(2) === b.slice(2)
  return isSwap || a.slice(1) === b.slice(1) || a.slice(1) === b || a === b.slice(1)
}

const isFormOf = (typed: string, word: string) =>
  word.length > 2 && typed.startsWith(word) && /^(e?s|.?ing|e?d)$/.test(typed.slice(word.length))

function scoreOf(typed: string, { name, words, does, user }: Findable): number {
  const own = plain(name)
  if (own === typed) return 100
  const scores = [0]
  const byName = own.split(" ")
  if (byName.includes(typed)) scores.push(user ? 95 : 86)
  const isEnd = (part: string) => part.length > 3 && typed.endsWith(part) && !typed.endsWith(` ${part}`)
  if (user && byName.some(isEnd)) scores.push(92) // email: send_mail
  if (own.startsWith(typed)) scores.push(75 + 1 / own.length)
  if (isFormOf(typed, own)) scores.push(88)
  if (byName.some((part) => part.startsWith(typed))) scores.push(64)
  if ([own, ...byName].some((part) => isTypo(typed, part))) scores.push(45)
  if (typed.length > 4 && isTypo(typed, own.slice(0, typed.length))) scores.push(41)
  words.map(plain).forEach((word, place) => {
    const later = Math.min(place, 9)
    if (word === typed) scores.push(90 - later)
    else if (isFormOf(typed, word)) scores.push(80 - later)
    else if (word.startsWith(typed)) scores.push(62 - later)
    else if (typed.length > 2 && word.split(" ").includes(typed)) scores.push(SURE)
    else if (isTypo(typed, word)) scores.push(40 - later)
  })
  if (typed.length > 2 && ` ${plain(does)}`.includes(` ${typed}`)) scores.push(SURE - 1)
  return Math.max(...scores)
}

/** Several words are looked for together, and each by itself: "read a csv file". `least`: of 100, how well it must fit. */
export function search<T extends Findable>(things: T[], text: string, least = 1): T[] {
  const typed = plain(text.slice(0, QUERY_MAX))
  if (!typed) return text.trim() ? [] : things
  const parts = typed.includes(" ") ? typed.split(" ").filter((part) => !FILLERS.has(part)) : []
  const scored = things.map((thing) => {
    const [whole, each] = [scoreOf(typed, thing), parts.map((part) => scoreOf(part, thing))]
    const best = Math.max(whole, ...each)
    const byPackage = parts.some((part) => thing.name.startsWith(`${part}.`)) ? OF_PACKAGE : 0
    const score = each.reduce((sum, one) => sum + one, whole * (parts.length + 1) + byPackage)
    return { thing, best, score }
  })
  const hasSure = scored.some(({ best }) => best >= SURE)
  return scored
    .filter(({ best }) => best >= Math.max(least, hasSure ? SURE - 1 : 0))
    .sort((a, b) => b.score - a.score)
    .map(({ thing }) => thing)
}
