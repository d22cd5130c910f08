/** Money is decimal text, and is counted in whole billionths. Floats are for drawing and for shares only. */

const DIGITS = 9

function billionthsOf(amount: string): bigint {
  const [whole, part = ""] = amount.split(".")
  return BigInt(whole + part.padEnd(DIGITS, "0"))
}

/** Behind its point. */
export const decimalPlaces = (amount: string) => amount.split(".")[1]?.length ?? 0

export const isZeroAmount = (amount: string) => !billionthsOf(amount)

/** 1,234.50: the sum of these, with so many digits; a half is rounded up. */
export function sumText(amounts: string[], digits: number): string {
  const [last, one] = [10n ** BigInt(DIGITS - digits), 10n ** BigInt(digits)]
  const units = (amounts.reduce((sum, amount) => sum + billionthsOf(amount), 0n) + last / 2n) / last
  const part = digits ? `.${`${units % one}`.padStart(digits, "0")}` : ""
  return (units / one).toLocaleString("en") + part
}

export const moneyText = (amount: string, digits = decimalPlaces(amount)) => sumText([amount], digits)

/** null: the whole is nothing. */
export const fractionOf = (amount: string, whole: string) => (isZeroAmount(whole) ? null : +amount / +whole)

/** As the API takes it for a budget. */
export const isBudgetAmount = (text: string) =>
  /^(0|[1-9]\d{0,8})(\.\d{1,9})?$/.test(text) && !isZeroAmount(text)
