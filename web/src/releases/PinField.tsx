/** A field that selects the workflow version to start, by label or by number. */

import { apiPath, get, type Workflow } from "../api"
import { useQuery } from "../live"
import { allPages } from "../components/allPages"
import { SelectField, type SelectFieldProps } from "../components/fields/SimpleFields"
import { labelOf, type Labels, LIVE, versionStatusOf, describeLabelTarget } from "./labels"

export interface Versions {
  versions: Workflow[]
  next_before: number | null
}

export const versionsUrl = (id: string) => `${apiPath("workflows", id, "versions")}?limit=100`

const getAllVersions = allPages(get, { field: "next_before", parameter: "before" })

/** Load every version of a workflow, for a picker. Nothing is loaded while `id` is null. */
export const useAllVersions = (id: string | null) =>
  useQuery<Versions>(id === null ? null : versionsUrl(id), { gap_ms: 5000, by: getAllVersions }).data
    ?.versions

export const versionOptions = (known: Labels | undefined, versions: Workflow[]) =>
  versions.map((one): [string, string] => {
    const status = known && versionStatusOf(known, one)
    return [`${one.version}`, `Version ${one.version}${status ? ` (${status})` : ""}`]
  })

/** Selects a version. The value is a version number, a label, or "" for the live version. */
export function PinField({ id, ...field }: { id: string } & Omit<SelectFieldProps, "options" | "label">) {
  const { data: known } = useQuery<Labels>(apiPath("workflows", id, "labels"))
  const versions = useAllVersions(id)
  const live = known && labelOf(known)
  const options: [string, string][] = [
    ["", known ? `${LIVE}: ${live ? describeLabelTarget(known, live) : "no version yet"}` : LIVE],
  ]
  if (known) {
    for (const label of known.labels)
      if (label !== live) options.push([label.name, `${label.name}: ${describeLabelTarget(known, label)}`])
  }
  options.push(...versionOptions(known, versions ?? []))
  return <SelectField label="Version" options={options} {...field} />
}
