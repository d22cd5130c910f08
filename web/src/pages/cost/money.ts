/**
 * Exact arithmetic for money.
 *
 * Amounts are decimal strings, and are added as integer billionths. Floats are used only for charts and percentages.
 */

const DIGITS = 9

function billionthsOf(amount: string): bigint {
  const [whole, part = ""] = amount.split(".")
  return BigInt(whole + part.padEnd(DIGITS, "0"))
}

export const decimalPlaces = (amount: string) => amount.split(".")[1]?.length ?? 0

export const isZeroAmount = (amount: string) => !billionthsOf(amount)

/** Format the sum of the amounts, such as "1,234.50", rounded half up to `digits` decimal places. */
export function sumText(amounts: string[], digits: number): string {
  const [last, one] = [10n ** BigInt(DIGITS - digits), 10n ** BigInt(digits)]
  const units = (amounts.reduce((sum, amount) => sum + billionthsOf(amount), 0n) + last / 2n) / last
  const part = digits ? `.${`${units % one}`.padStart(digits, "0")}` : ""
  return (units / one).toLocaleString("en") + part
}

export const moneyText = (amount: string, digits = decimalPlaces(amount)) => sumText([amount], digits)

/** Return `amount` as a fraction of `whole`, or null if `whole` is zero. */
export const fractionOf = (amount: string, whole: string) => (isZeroAmount(whole) ? null : +amount / +whole)

/** Return whether the API accepts the text as a budget amount. */
export const isBudgetAmount = (text: string) =>
  /^(0|[1-9]\d{0,8})(\.\d{1,9})?$/.test(text) && !isZeroAmount(text)
