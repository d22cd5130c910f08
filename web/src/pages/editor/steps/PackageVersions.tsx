/** Shows the package versions that a workflow pins, and offers upgrades. */

import { textOf } from "../../../json"
import { usePackages, withField } from "../../../packages/api"
import { SelectField } from "../../../components/fields/SimpleFields"
import { href } from "../../../route"
import { useEditor } from "../editorContext"
import { typeOfStep } from "./catalogue"
import { packageVersionsOf } from "./useCatalogue"

function usePackageVersions() {
  const { drawing, change } = useEditor()
  const { packages } = usePackages()
  return (name: string) => ({
    kept: textOf(packageVersionsOf(drawing.rest)[name]),
    /** The available versions, newest first. */
    all: packages?.filter((one) => one.name === name).map(({ version }) => version),
    take: (version: string) =>
      change("", (before) => {
        const next = withField(packageVersionsOf(before.rest), name, version || undefined)
        return { ...before, rest: { ...before.rest, packages: Object.keys(next).length ? next : undefined } }
      }),
  })
}

/** The package and version of a step, shown in its panel. */
export function StepPackageVersion({ name, version }: { name: string; version: string }) {
  const { kept, all: [newest] = [], take } = usePackageVersions()(name)
  return (
    <p className="hint">
      <b>Package:</b> <a href={href(["packages", name], { version })}>{name}</a> {kept || version}{" "}
      {kept && newest && kept !== newest && (
        <button className="link" title="For all of its steps in this workflow" onClick={() => take(newest)}>
          Use {newest}
        </button>
      )}
    </p>
  )
}

/** The version selectors for all packages, shown in the workflow's panel. */
export function PackageVersions() {
  const { drawing, types } = useEditor()
  const used = drawing.steps.flatMap(({ data }) => typeOfStep(types, data.node)?.package ?? [])
  const names = [...new Set([...used, ...Object.keys(packageVersionsOf(drawing.rest))])].sort()
  return names.length > 0 && <VersionFields names={names} />
}

function VersionFields({ names }: { names: string[] }) {
  const versionsOf = usePackageVersions()
  return (
    <>
      <h3>Packages</h3>
      {names.map((name) => {
        const { kept, all, take } = versionsOf(name)
        return (
          <SelectField
            key={name}
            label={name}
            value={kept}
            onText={take}
            options={[
              ["", "the newest, when it is saved"],
              ...(all ?? []).map((one): [string, string] => [one, one]),
            ]}
            problem={
              kept && all && !all.includes(kept) ? "The cluster does not have this version." : undefined
            }
            hint={kept && all && kept !== all[0] && <span className="wait">{all[0]} is newer.</span>}
          />
        )
      })}
    </>
  )
}
