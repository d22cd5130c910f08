/** Builds the graph of a function's calls. An edge means that the function made a call after another had ended. */

import type { FunctionCall } from "./useCalls"

const SEPARATE_CALLS_MAX = 4 // More parallel calls from one source line share a box.
export const BOXES_MAX = 12

export interface CallBox {
  id: string
  calls: FunctionCall[]
  sources: Set<string>
}

/** Return the boxes in the order of their first calls. */
export function boxesOf(calls: FunctionCall[]): CallBox[] {
  const depths: number[] = []
  const sizes = new Map<string, number>()
  const groups = calls.map(({ number, step, location, after_call }) => {
    depths[number] = after_call === null ? 0 : depths[after_call] + 1
    const group = `${depths[number]} ${step} ${location}`
    sizes.set(group, (sizes.get(group) ?? 0) + 1)
    return group
  })
  const boxOf = (number: number) =>
    sizes.get(groups[number])! > SEPARATE_CALLS_MAX ? groups[number] : `${number}`
  const byKey = new Map<string, CallBox>()
  const continued = new Set<string>()
  for (const call of calls) {
    const key = boxOf(call.number)
    if (!byKey.has(key)) byKey.set(key, { id: `call-${call.number}`, calls: [], sources: new Set() })
    byKey.get(key)!.calls.push(call)
    if (call.after_call === null) continue
    const source = byKey.get(boxOf(call.after_call))!.id
    byKey.get(key)!.sources.add(source)
    continued.add(source)
  }
  const boxes = [...byKey.values()]
  // After `gather`, the next call follows all the gathered calls, and not only the last one to end.
  const gathered = boxes
    .filter(({ id, calls }) => !continued.has(id) && calls.every(hasOutcome))
    .map(({ id, calls }) => ({ id, end: calls.reduce((end, call) => Math.max(end, call.end_event!), 0) }))
    .sort((one, other) => other.end - one.end)
  for (const box of boxes)
    while (gathered.length && gathered.at(-1)!.end <= box.calls[0].after_event)
      box.sources.add(gathered.pop()!.id)
  return boxes
}

const hasOutcome = ({ status }: FunctionCall) => status === "completed" || status === "failed"

/** Return the latest boxes, or the page of boxes that has the call number `chosen`. */
export function visibleBoxes(boxes: CallBox[], chosen: number | undefined): CallBox[] {
  const latest = Math.max(0, boxes.length - BOXES_MAX)
  const index = boxes.findIndex(({ calls }) => calls.some(({ number }) => number === chosen))
  const first = index < 0 || index >= latest ? latest : index - (index % BOXES_MAX)
  return boxes.slice(first, first + BOXES_MAX)
}
