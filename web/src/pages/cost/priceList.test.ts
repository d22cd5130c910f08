import { expect, test } from "vitest"
import { formatPairs, NO_PRICES, parsePairs, withPrice } from "./priceList"

test("labels survive formatting and parsing, and other text is rejected", () => {
  const labels = { class: "gpu", zones: "a,b" }
  expect(parsePairs(formatPairs(labels))).toEqual(labels)
  expect(parsePairs(" ")).toEqual({})
  expect(parsePairs("gpu")).toBeUndefined()
})

test("a change to one price leaves the others in their order", () => {
  const [first, second, other] = ["1", "2", "3"].map((per_hour) => ({
    labels: {},
    per_hour,
    valid_from: null,
  }))
  const meter = { name: "tokens", price: "4", per: 1000, valid_from: null }
  const list = { ...NO_PRICES, nodes: [first, second] }
  expect(withPrice(list, first, other)).toEqual({ nodes: [other, second], meters: [] })
  expect(withPrice(list, first)).toEqual({ nodes: [second], meters: [] })
  expect(withPrice(list, undefined, meter)).toEqual({ nodes: [first, second], meters: [meter] })
})
