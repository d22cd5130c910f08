/** What a new version changes of `class` and `subject`, as node/language/classification/changes.py tells it to commands. Pure. */

import type { Definition, Json, WorkflowNode } from "../../api"
import { textOf } from "../../json"

export interface ClassificationChange {
  what: string
  step: string
  /** Empty: not given. */
  before: string
  after: string
  /** Everybody reads what may have been masked. */
  letsGo: boolean
}

/** A mark is one text, or several. */
export const namesOf = (tag: unknown): string[] => [tag ?? []].flat().map((one) => textOf(one as Json))

function classificationOf({ language, subject, inputs, nodes }: Definition) {
  const tags = new Map<string, { text: string; node?: WorkflowNode }>()
  const put = (what: string, tag: unknown, node?: WorkflowNode) => {
    const text = [...new Set(namesOf(tag))].sort().join(", ")
    if (text) tags.set(what, { text, node })
  }
  if (language !== 2) return tags
  put("subject", subject)
  for (const [name, declared] of Object.entries(inputs ?? {})) put(`class of input ${name}`, declared?.class)
  for (const node of nodes ?? []) {
    put(`class of step ${node.id}`, node.class, node)
    put(`subject of step ${node.id}`, node.subject, node)
    if ((node.type ?? "for_each") === "for_each") put(`subject of step ${node.id}`, node.data?.subject, node)
  }
  return tags
}

const computationKey = ({ id, type, data }: WorkflowNode, { edges }: Definition) =>
  JSON.stringify([
    type,
    data,
    (edges ?? [])
      .filter(({ target }) => target === id)
      .map((edge) => [edge.source, edge.sourceHandle ?? edge.condition]),
  ])

/** Those that let go come first: also steps that did so before, and compute something else. */
export function diffClassification(older: Definition, newer: Definition): ClassificationChange[] {
  const [old, present] = [classificationOf(older), classificationOf(newer)]
  return [...new Set([...old.keys(), ...present.keys()])]
    .flatMap((what) => {
      const [was, is] = [old.get(what), present.get(what)]
      const [before, after] = [was?.text ?? "", is?.text ?? ""]
      const letsGo = after === "none"
      const hasNewComputation =
        letsGo && was?.node && is?.node && computationKey(was.node, older) !== computationKey(is.node, newer)
      return before !== after || hasNewComputation
        ? { what, step: (is ?? was)?.node?.id ?? "", before, after, letsGo }
        : []
    })
    .sort((one, other) => Number(other.letsGo) - Number(one.letsGo))
}
