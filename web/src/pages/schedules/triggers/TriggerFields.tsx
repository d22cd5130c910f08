/** Which messages start a schedule: a trigger of a package, its connection and its fields. */

import { useState } from "react"
import { at, type Json } from "../../../api"
import { ConnectionField } from "../../../connections/ConnectionField"
import { textOf } from "../../../json"
import { useQuery } from "../../../live"
import { usePackages, type Values, type WholePackage, withField } from "../../../packages/described"
import { Settings } from "../../../packages/Settings"
import { coded, ProblemNote } from "../../../parts/basics"
import { JsonField } from "../../../parts/Fields"
import { FoldedFields } from "../../../parts/FoldedFields"
import { SelectField, TextField } from "../../../parts/SimpleFields"
import { href } from "../../../route"
import type { When } from "../shapes"
import { type Trigger, triggerIn } from "./shapes"

const RARE = ["batch", "batch_within", "prefetch", "equal_messages", "queue", "node_labels", "version"]

interface TriggerFieldsProps {
  when: When
  /** As it reads at present. */
  saved?: Trigger
  onWhen: (when: When) => void
  problemAt: (field: string) => string | undefined
}

export function TriggerFields({ when, saved, onWhen, problemAt }: TriggerFieldsProps) {
  const type = triggerIn(when) ?? ""
  const fields = (when[type] ?? {}) as Values
  const [earlier] = useState(() => new Map<string, Values>()) // a look at another trigger loses nothing
  const { packages, error } = usePackages()
  const having = packages?.filter(({ triggers }) => triggers.includes(type)) ?? []
  const own = having.find(({ version }) => version === when.version) ?? having.at(0)
  const whole = useQuery<WholePackage>(own ? at("packages", own.pin) : null, { live: false })
  const described = whole.data?.described.triggers[type]
  const connection = described?.schema.properties?.connection
  const types = [...new Set(packages?.flatMap(({ triggers }) => triggers))].sort()
  const set = (name: string, value: Json | undefined) => onWhen(withField(when, name, value))
  const setField = (name: string, value: Json | undefined) => set(type, withField(fields, name, value))
  const choose = (next: string) => {
    earlier.set(type, fields)
    const { [type]: _, version: __, begin: ___, ...rest } = when
    onWhen(next ? { [next]: earlier.get(next) ?? {}, ...rest } : rest)
  }
  const text = (name: string, read: (text: string) => Json = String) => ({
    value: textOf(when[name]),
    problem: problemAt(`when.${name}`),
    onText: (next: string) => set(name, next ? read(next) : undefined),
  })
  const number = (name: string) => ({ ...text(name, Number), type: "number", min: 1, max: 1000 })
  const isSame = saved?.type === type
  return (
    <>
      <SelectField
        label="Trigger"
        value={type}
        onText={choose}
        options={[["", "choose…"], ...types.map((one): [string, string] => [one, one])]}
        hint={coded(described?.does ?? "")}
        problem={problemAt(`when.${type}`) ?? problemAt("when")}
        required
      />
      <ProblemNote problem={error ?? whole.error} />
      {packages && !types.length && (
        <p className="hint">
          Triggers for queues, tables and mail come with <a href={href(["packages"])}>packages</a>; the
          cluster has none yet.
        </p>
      )}
      {isSame && own && own.pin !== saved.package && !when.version && (
        <p className="note wait">
          It reads with {saved.package}, and with {own.version} once it is saved, unless you choose a version
          below.
        </p>
      )}
      {connection?.["x-connection"] && (
        <ConnectionField
          label={`connection${described!.schema.required?.includes("connection") ? " *" : ""}`}
          type={connection["x-connection"]}
          value={textOf(fields.connection)}
          onChange={(name) => setField("connection", name)}
          required={!!described!.schema.required?.includes("connection")}
          problem={problemAt(`when.${type}.connection`)}
        />
      )}
      {described && (
        <Settings
          key={type}
          schema={described.schema}
          values={fields}
          onChange={setField}
          problemAt={(name) => problemAt(`when.${type}.${name}`)}
        />
      )}
      {described?.has_positions && (
        <TextField
          label="Begin at"
          {...text("begin")}
          options={["latest", "earliest"]}
          placeholder="latest"
          hint={
            isSame
              ? "Only where it has no position yet: its page has Begin elsewhere."
              : coded("`latest`: what comes from now on. `earliest`: all that is there. Some take a time.")
          }
        />
      )}
      {type && (
        <FoldedFields
          title="Batches, nodes, version"
          isSaid={RARE.some((name) => name in when)}
          isWrong={RARE.some((name) => problemAt(`when.${name}`))}
        >
          <div className="pair">
            <TextField
              label="Messages in one run"
              {...number("batch")}
              hint="with a number they come as an array"
            />
            <TextField label="Wait for them" {...text("batch_within")} placeholder="1s" />
            <TextField label="Read ahead" {...number("prefetch")} placeholder="256" />
            <TextField label="Read by nodes of the queue" {...text("queue")} placeholder="default" />
          </div>
          {(described?.has_positions === false || "equal_messages" in when) && (
            <SelectField
              label="Messages without ids can be equal"
              {...text("equal_messages", (chosen) => chosen === "true")}
              options={[
                ["", "no, until two equal ones are seen"],
                ["true", "yes: after a break some may start twice"],
                ["false", "no: after a break an equal one may be lost"],
              ]}
            />
          )}
          <JsonField
            label="With the labels"
            value={when.node_labels}
            onChange={(labels) => set("node_labels", labels)}
            refused={problemAt("when.node_labels")}
            hint='such as {"region": "eu"}'
            rows={1}
            isStructure
          />
          <SelectField
            label="Version of the package"
            {...text("version")}
            options={[
              ["", "the newest, when it is saved"],
              ...having.map(({ version }): [string, string] => [version, version]),
            ]}
          />
        </FoldedFields>
      )}
    </>
  )
}
