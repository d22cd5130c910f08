/** Edits the arguments that a Python step does not declare. They are for `**fields` or `ctx.data`, or are mistakes. */

import type { Json, WorkflowNode } from "../../../api"
import { Collapsible } from "../../../components/basics"
import { useEditor } from "../editorContext"
import { isObject } from "../fields/paths"
import { ValueField } from "../fields/ValueField"
import { functionSchemaOf } from "./schemas"

interface ExtraArgumentsProps {
  node: WorkflowNode
  onChange: (node: WorkflowNode) => void
}

export function ExtraArguments({ node, onChange }: ExtraArgumentsProps) {
  const { schemas, level } = useEditor()
  const functionSchema = functionSchemaOf(schemas, level, node)
  const isTask = node.type === "task"
  const all = (isTask ? node.data?.args : node.data) ?? {}
  if (!functionSchema || functionSchema.additionalProperties === false || !isObject(all)) return null
  const isOther = (name: string) =>
    !Object.hasOwn(functionSchema.properties ?? {}, name) && (isTask || !/^(label$|_)/.test(name))
  const pickFields = (fits: (name: string) => boolean) =>
    Object.fromEntries(Object.entries(all).filter(([name]) => fits(name)))
  const others = pickFields(isOther)
  const hasOthers = Object.keys(others).length > 0
  if (!hasOthers && !functionSchema["x-open"]) return null
  const put = (next: Json | undefined) => {
    if (next !== undefined && !isObject(next)) return
    const fields = { ...pickFields((name) => !isOther(name)), ...next }
    onChange({ ...node, data: isTask ? { ...node.data, args: fields } : fields })
  }
  return (
    <Collapsible key={isTask ? `${node.data?.step}` : ""} title="Other fields" open={hasOthers}>
      <ValueField
        label="other fields"
        field={isTask ? "args" : ""}
        hint={
          functionSchema["x-open"]
            ? "This step accepts additional fields with any name."
            : "This step does not accept these fields."
        }
        only="object"
        hasTemplates={level === 2}
        fieldErrors={[]}
        value={hasOthers ? others : undefined}
        onChange={put}
      />
    </Collapsible>
  )
}
