/** A field that selects the workflow version to start, by label or by number. */

import { apiPath, type Workflow } from "../api"
import { useQuery } from "../live"
import { SelectField, type SelectFieldProps } from "../components/fields/SimpleFields"
import { labelOf, type Labels, LIVE, versionStatusOf, describeLabelTarget } from "./labels"

export interface Versions {
  versions: Workflow[]
  next_before: number | null
}

export const versionsUrl = (id: string) => `${apiPath("workflows", id, "versions")}?limit=100`

export const versionOptions = (known: Labels | undefined, versions: Workflow[]) =>
  versions.map((one): [string, string] => {
    const status = known && versionStatusOf(known, one)
    return [`${one.version}`, `Version ${one.version}${status ? ` (${status})` : ""}`]
  })

/** Selects a version. The value is a version number, a label, or "" for the live version. */
export function PinField({ id, ...field }: { id: string } & Omit<SelectFieldProps, "options" | "label">) {
  const { data: known } = useQuery<Labels>(apiPath("workflows", id, "labels"), { live: false })
  const { data } = useQuery<Versions>(versionsUrl(id), { live: false })
  const live = known && labelOf(known)
  const options: [string, string][] = [
    ["", known ? `${LIVE}: ${live ? describeLabelTarget(known, live) : "no version yet"}` : LIVE],
  ]
  if (known) {
    for (const label of known.labels)
      if (label !== live) options.push([label.name, `${label.name}: ${describeLabelTarget(known, label)}`])
  }
  options.push(...versionOptions(known, data?.versions ?? []))
  return <SelectField label="Version" options={options} {...field} />
}
