/** Lists data classes and their retention periods. Shortening a period first shows how much data it would erase. */

import { useState } from "react"
import { apiPath, send } from "../../api"
import { withConsent } from "../../consent"
import { duration } from "../../format"
import { useQuery } from "../../live"
import { classNamed, type DataClass, loadDataClasses } from "../../masks/dataClasses"
import { Dialog, ProblemNote } from "../../components/basics"
import { IfPermitted } from "../../session"
import { ActionButton } from "../../components/Confirmation"
import { Form } from "../../components/Form"
import { TextField } from "../../components/fields/SimpleFields"
import { formatErasureCounts, Checkbox, ScrollableTable, type ErasureCounts } from "./components"

const DAY_S = 86_400

export function DataClasses() {
  const { data, error } = useQuery<{ items: DataClass[]; history_keep_s: number | null }>("/v1/data/classes")
  const [changing, setChanging] = useState<DataClass>()
  if (!data) return <ProblemNote problem={error} />
  const history = data.history_keep_s ? ` (${duration(data.history_keep_s * 1000)})` : ""
  return (
    <>
      <ProblemNote problem={error} />
      <ScrollableTable
        label="Data classes"
        head={["Data class", "Retention", "Reason to view", "Your access", ""]}
      >
        {data.items.map((one) => (
          <tr key={one.name}>
            <td>
              <span className="strong">{one.name}</span> <em>{one.about}</em>
            </td>
            <td>
              {one.keep_s === null ? (
                <em>same as execution history{history}</em>
              ) : (
                duration(one.keep_s * 1000)
              )}
            </td>
            <td>{one.needs_reason ? "required" : <em>optional</em>}</td>
            <td>{one.may_read ? "can reveal" : "masked"}</td>
            <td>
              <IfPermitted may="data:manage">
                <button className="link" aria-label={`Edit ${one.name}`} onClick={() => setChanging(one)}>
                  Edit…
                </button>
              </IfPermitted>
            </td>
          </tr>
        ))}
      </ScrollableTable>
      <p className="hint">
        Admins can view every data class. Other users need a policy that permits <code>data:read</code> on the
        class, such as <code>Class::"payment"</code>.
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
      if (classNamed(name)) throw new Error(`A data class named ${name} already exists. Edit it in the list.`)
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
    await withConsent(warning ? { ...body, erase_expired: warning.isAccepted } : body, (sent) =>
      send("PUT", path, sent),
    )
    return days === daysBefore || warning ? "Saved" : "Saved. No data is old enough to be erased."
  }
  const work = async () => {
    const done = await put()
    void loadDataClasses({ isDue: true })
    return done
  }
  const remove = async () => {
    await send("DELETE", path)
    void loadDataClasses({ isDue: true })
  }
  return (
    <Dialog title={before ? `Edit data class ${name}` : "Create data class"} onClose={onClose}>
      <Form work={work} onDone={onClose}>
        {!before && (
          <TextField
            label="Name"
            value={name}
            onText={setName}
            required
            pattern="[a-z][a-z0-9_\-]{0,31}"
            hint="Use lowercase letters, digits, underscores and hyphens."
          />
        )}
        <TextField
          label="Retention (days)"
          type="number"
          min={0}
          step="any"
          value={days}
          onText={setDays}
          placeholder="Same as execution history"
          hint="Values of this class are erased this many days after an execution ends. Steps and timestamps are retained."
        />
        <TextField label="Description" value={about} onText={setAbout} />
        <Checkbox label="Require a reason to view values" isOn={needsReason} onChange={setNeedsReason} />
        {warning && (
          <>
            <p className="note bad" role="alert">
              Not saved yet. This change immediately and permanently erases {name} data in {warning.loss}.
            </p>
            <Checkbox
              label="Erase this data"
              required
              isOn={warning.isAccepted}
              onChange={(isAccepted) => setDryRun({ ...warning, isAccepted })}
            />
          </>
        )}
        <footer>
          <button className="primary">Save</button>
          {before && !before.built_in && (
            <ActionButton
              className="danger"
              work={remove}
              done="Data class deleted"
              onDone={onClose}
              confirm={{
                title: `Delete data class ${name}`,
                button: "Delete data class",
                children: (
                  <p>
                    Values that still have this class are then retained as long as the execution history, even
                    if that is shorter than the retention period of the class.
                  </p>
                ),
              }}
            >
              Delete…
            </ActionButton>
          )}
        </footer>
      </Form>
    </Dialog>
  )
}
