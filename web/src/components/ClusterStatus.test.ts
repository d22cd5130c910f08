import { expect, test } from "vitest"
import type { ClusterSummary } from "../shell"
import { healthOf, type MemberProblem } from "./ClusterStatus"

const CLUSTER = { leader_id: "n1", members: 3, members_up: 3 } as ClusterSummary
const member = (...severities: MemberProblem["severity"][]) => ({
  id: "n",
  problems: severities.map((severity) => ({ kind: "disk", severity, text: "", what_to_do: "" })),
})

test("the light is green only if every member was checked and has no problem", () => {
  expect(healthOf(CLUSTER, [member(), member()])[0]).toBe("completed")
  expect(healthOf(CLUSTER, undefined)[0]).toBe("pending")
  expect(healthOf(CLUSTER, "unknown")[0]).toBe("waiting")
  expect(healthOf(CLUSTER, [member(), member("warn")])[0]).toBe("waiting")
  expect(healthOf({ ...CLUSTER, members_up: 2 }, [member("warn", "fail")])[0]).toBe("failed")
})

test("the light is yellow while a node is draining", () => {
  expect(healthOf({ ...CLUSTER, members_draining: 1 }, [member()])).toEqual(["waiting", "1 node draining"])
})
