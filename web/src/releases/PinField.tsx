/** Which version of a workflow is started: that of a label, or always the same. */

import { at, type Workflow } from "../api"
import { useQuery } from "../live"
import { SelectField, type SelectFieldProps } from "../parts/SimpleFields"
import { labelOf, type Labels, LIVE, standingOf, toldLabel } from "./labels"

export interface Versions {
  versions: Workflow[]
  next_before: number | null
}

export const versionsAt = (id: string) => `${at("workflows", id, "versions")}?limit=100`

export const optionsOf = (known: Labels | undefined, versions: Workflow[]) =>
  versions.map((one): [string, string] => {
    const standing = known && standingOf(known, one)
    return [`${one.version}`, `Version ${one.version}${standing ? ` (${standing})` : ""}`]
  })

/** Its value is a number, a label, or empty for live. */
export function PinField({ id, ...field }: { id: string } & Omit<SelectFieldProps, "options" | "label">) {
  const { data: known } = useQuery<Labels>(at("workflows", id, "labels"), { live: false })
  const { data } = useQuery<Versions>(versionsAt(id), { live: false })
  const live = known && labelOf(known)
  const options: [string, string][] = [
    ["", known ? `${LIVE}: ${live ? toldLabel(known, live) : "no version yet"}` : LIVE],
  ]
  if (known) {
    for (const label of known.labels)
      if (label !== live) options.push([label.name, `${label.name}: ${toldLabel(known, label)}`])
  }
  options.push(...optionsOf(known, data?.versions ?? []))
  return <SelectField label="Version" options={options} {...field} />
}
