import { expect, test } from "vitest"
import { isBudgetAmount, moneyText, fractionOf, sumText } from "./money"

test("amounts retain every digit, including those that a float would lose", () => {
  expect(moneyText("123456789012.123456789")).toBe("123,456,789,012.123456789")
  expect(sumText(["0.1", "0.2"], 9)).toBe("0.300000000")
  expect(moneyText("0.0040")).toBe("0.0040")
  expect(moneyText("1000")).toBe("1,000")
})

test("a half is rounded up, and carries", () => {
  expect(["1.005", "1.004999999", "999.995", "7"].map((amount) => moneyText(amount, 2))).toEqual([
    "1.01",
    "1.00",
    "1,000.00",
    "7.00",
  ])
  expect(sumText([], 2)).toBe("0.00")
})

test("nothing has no parts", () => {
  expect([fractionOf("1", "4.00"), fractionOf("0", "0.000000000")]).toEqual([0.25, null])
})

test("a budget is above 0 and below a billion, without commas", () => {
  expect(["12.50", "0.001", "999999999"].every(isBudgetAmount)).toBe(true)
  expect(["", "0.0", "1,000", "1e3", "-1", "1000000000", "5 EUR", "01"].filter(isBudgetAmount)).toEqual([])
})
