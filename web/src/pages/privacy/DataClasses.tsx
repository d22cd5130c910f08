/** Lists data classes and their retention periods. Shortening a period first shows how much data it would erase. */

import { useState } from "react"
import { apiPath, send } from "../../api"
import { duration } from "../../format"
import { useQuery } from "../../live"
import { classNamed, type DataClass, loadDataClasses } from "../../masks/dataClasses"
import { Dialog, ProblemNote } from "../../components/basics"
import { Form } from "../../components/Form"
import { TextField } from "../../components/fields/SimpleFields"
import { formatErasureCounts, Checkbox, ScrollableTable, type ErasureCounts } from "./components"

const DAY_S = 86_400

export function DataClasses() {
  const { data, error } = useQuery<{ items: DataClass[]; history_keep_s: number | null }>("/v1/data/classes")
  const [changing, setChanging] = useState<DataClass>()
  if (!data) return <ProblemNote problem={error} />
  const history = data.history_keep_s ? `, ${duration(data.history_keep_s * 1000)}` : ""
  return (
    <>
      <ProblemNote problem={error} />
      <ScrollableTable
        label="Classes"
        head={["Class", "Kept after the end", "Reason to see it", "You see", ""]}
      >
        {data.items.map((one) => (
          <tr key={one.name}>
            <td>
              <span className="strong">{one.name}</span> <em>{one.about}</em>
            </td>
            <td>{one.keep_s === null ? <em>as the history{history}</em> : duration(one.keep_s * 1000)}</td>
            <td>{one.needs_reason ? "needed" : <em>optional</em>}</td>
            <td>{one.may_read ? "values" : "masks"}</td>
            <td>
              <button className="link" aria-label={`Change ${one.name}`} onClick={() => setChanging(one)}>
                Change…
              </button>
            </td>
          </tr>
        ))}
      </ScrollableTable>
      <p className="hint">
        Admins see every class, others by a rule that permits <code>data:read</code> on{" "}
        <code>Class::"payment"</code>.
      </p>
      {changing && <DataClassDialog before={changing} onClose={() => setChanging(undefined)} />}
    </>
  )
}

export function DataClassDialog({ before, onClose }: { before?: DataClass; onClose: () => void }) {
  const [name, setName] = useState(before?.name ?? "")
  const [about, setAbout] = useState(before?.about ?? "")
  const daysBefore = before?.keep_s ? `${before.keep_s / DAY_S}` : ""
  const [days, setDays] = useState(daysBefore)
  const [needsReason, setNeedsReason] = useState(before?.needs_reason ?? false)
  const [dryRun, setDryRun] = useState<{ days: string; loss: string; isAccepted: boolean }>()
  const warning = dryRun?.days === days ? dryRun : undefined
  const path = apiPath("data", "classes", name)
  const put = async () => {
    const body = { about, needs_reason: needsReason, keep_s: days ? Math.round(Number(days) * DAY_S) : null }
    if (!before) {
      await loadDataClasses({ isDue: true })
      if (classNamed(name)) throw new Error(`There is a class ${name}: change it in the list.`)
    }
    if (days !== daysBefore && !warning?.isAccepted) {
      const loss = formatErasureCounts(
        (await send<{ goes: Partial<ErasureCounts> }>("PUT", path, { ...body, dry_run: true })).goes,
      )
      if (loss) {
        setDryRun({ days, loss, isAccepted: false })
        return ""
      }
    }
    await send("PUT", path, body)
    return days === daysBefore || warning ? "Saved" : "Saved; nothing is that old"
  }
  const work = async (button: string) => {
    const done = await (button === "delete" ? send("DELETE", path).then(() => "Deleted") : put())
    void loadDataClasses({ isDue: true })
    return done
  }
  return (
    <Dialog title={before ? `The class ${name}` : "New class"} onClose={onClose}>
      <Form work={work} onDone={onClose}>
        {!before && (
          <TextField
            label="Name"
            value={name}
            onText={setName}
            required
            pattern="[a-z][a-z0-9_\-]{0,31}"
            hint="Small letters, digits, _ and -"
          />
        )}
        <TextField
          label="Days to keep it"
          type="number"
          min={0}
          step="any"
          value={days}
          onText={setDays}
          placeholder="as long as the history"
          hint="After the end of an execution. Then its values of this class are erased; steps and times stay."
        />
        <TextField label="What it is" value={about} onText={setAbout} />
        <Checkbox label="Seeing it needs a reason" isOn={needsReason} onChange={setNeedsReason} />
        {warning && (
          <>
            <p className="note bad" role="alert">
              Not saved yet: this erases {name} in {warning.loss} at once, for good.
            </p>
            <Checkbox
              label="Erase them"
              required
              isOn={warning.isAccepted}
              onChange={(isAccepted) => setDryRun({ ...warning, isAccepted })}
            />
          </>
        )}
        <footer>
          <button className="primary">Save</button>
          {before && !before.built_in && (
            <button className="danger" value="delete" formNoValidate>
              Delete it
            </button>
          )}
        </footer>
      </Form>
    </Dialog>
  )
}
