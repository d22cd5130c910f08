/** What a Python function is given beside its named parameters: for `**fields` and `ctx.data`, or by mistake. */

import type { Json, WorkflowNode } from "../../../api"
import { Fold } from "../../../parts/basics"
import { useEditing } from "../editing"
import { isObject } from "../fields/paths"
import { ValueField } from "../fields/ValueField"
import { functionOf } from "./schemas"

interface OtherFieldsProps {
  node: WorkflowNode
  onChange: (node: WorkflowNode) => void
}

export function OtherFields({ node, onChange }: OtherFieldsProps) {
  const { schemas, level } = useEditing()
  const called = functionOf(schemas, level, node)
  const isTask = node.type === "task"
  const all = (isTask ? node.data?.args : node.data) ?? {}
  if (!called || called.additionalProperties === false || !isObject(all)) return null
  const isOther = (name: string) =>
    !Object.hasOwn(called.properties ?? {}, name) && (isTask || !/^(label$|_)/.test(name))
  const those = (fits: (name: string) => boolean) =>
    Object.fromEntries(Object.entries(all).filter(([name]) => fits(name)))
  const others = those(isOther)
  const hasOthers = Object.keys(others).length > 0
  if (!hasOthers && !called["x-open"]) return null
  const put = (next: Json | undefined) => {
    if (next !== undefined && !isObject(next)) return
    const fields = { ...those((name) => !isOther(name)), ...next }
    onChange({ ...node, data: isTask ? { ...node.data, args: fields } : fields })
  }
  return (
    <Fold key={isTask ? `${node.data?.step}` : ""} title="Other fields" open={hasOthers}>
      <ValueField
        label="other fields"
        field={isTask ? "args" : ""}
        hint={
          called["x-open"] ? "The function may read fields of any name." : "The function does not take these."
        }
        only="object"
        hasTemplates={level === 2}
        flaws={[]}
        value={hasOthers ? others : undefined}
        onChange={put}
      />
    </Fold>
  )
}
