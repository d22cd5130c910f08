import { expect, test, vi } from "vitest"

vi.stubGlobal("location", { hash: "" })
vi.stubGlobal("sessionStorage", { getItem: () => null })
const { bounded, CHARACTERS_MAX, MESSAGES_MAX } = await import("./useRun")

const retained = (sizes: number[]) =>
  bounded(sizes.map((characters, number) => ({ number, characters, at: 0, response: {} }))).map(
    ({ number }) => number,
  )

test("the oldest messages go when there are too many, or too much", () => {
  expect(retained(Array(MESSAGES_MAX + 1).fill(1))).toEqual([...Array(MESSAGES_MAX).keys()])
  expect(retained([1, CHARACTERS_MAX - 1, 1])).toEqual([0, 1])
  expect(retained([CHARACTERS_MAX + 1, 1])).toEqual([0])
})
