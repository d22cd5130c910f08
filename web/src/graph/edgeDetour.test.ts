import { expect, test } from "vitest"
import { findDetourY } from "./edgeDetour"

const at = (x: number, y: number) => ({ x, y, width: 200, height: 50 })

test("an edge passes below the steps that are in its way, and is straight beside others", () => {
  const detourY = (...others: ReturnType<typeof at>[]) => findDetourY(at(0, 0), at(600, 0), others)
  expect(detourY(at(300, -10))).toBe(66)
  expect(detourY(at(300, -10), at(300, 62))).toBe(138)
  expect(detourY(at(300, 80), at(900, 0), at(0, 0), at(600, 0))).toBeUndefined()
})
