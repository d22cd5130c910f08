/** Shows the package versions that a workflow pins, and offers upgrades. */

import { textOf } from "../../../json"
import { usePackages, withField } from "../../../packages/api"
import { SelectField } from "../../../components/fields/SimpleFields"
import { href } from "../../../route"
import { useEditor } from "../editorContext"
import { typeOfStep } from "./catalogue"
import { packageVersionsOf } from "./useCatalogue"

function usePackageVersions() {
  const { graph, change } = useEditor()
  const { packages } = usePackages()
  return (name: string) => ({
    pinnedVersion: textOf(packageVersionsOf(graph.rest)[name]),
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
  const { pinnedVersion, all: [newest] = [], take } = usePackageVersions()(name)
  return (
    <p className="hint">
      <b>Package:</b> <a href={href(["integrations", name], { version })}>{name}</a>{" "}
      {pinnedVersion || version}{" "}
      {pinnedVersion && newest && pinnedVersion !== newest && (
        <button className="link" title="For all of its steps in this workflow" onClick={() => take(newest)}>
          Use {newest}
        </button>
      )}
    </p>
  )
}

/** The version selectors for all packages, shown in the workflow's panel. */
export function PackageVersions() {
  const { graph, types } = useEditor()
  const used = graph.steps.flatMap(({ data }) => typeOfStep(types, data.node)?.package ?? [])
  const names = [...new Set([...used, ...Object.keys(packageVersionsOf(graph.rest))])].sort()
  return names.length > 0 && <VersionFields names={names} />
}

function VersionFields({ names }: { names: string[] }) {
  const versionsOf = usePackageVersions()
  return (
    <>
      <h3>Packages</h3>
      {names.map((name) => {
        const { pinnedVersion, all, take } = versionsOf(name)
        return (
          <SelectField
            key={name}
            label={name}
            value={pinnedVersion}
            onText={take}
            options={[
              ["", "the newest, when it is saved"],
              ...(all ?? []).map((one): [string, string] => [one, one]),
            ]}
            problem={
              pinnedVersion && all && !all.includes(pinnedVersion)
                ? "The cluster does not have this version."
                : undefined
            }
            hint={
              pinnedVersion &&
              all &&
              pinnedVersion !== all[0] && <span className="wait">{all[0]} is newer.</span>
            }
          />
        )
      })}
    </>
  )
}
