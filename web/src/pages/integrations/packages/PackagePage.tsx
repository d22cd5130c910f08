/** The details of a package version: its status on each node, its dependents and its contents. */

import { Trash2 } from "lucide-react"
import { useState } from "react"
import { apiPath, send } from "../../../api"
import { ConnectionDialog } from "../../../connections/ConnectionDialog"
import { bytes, formatTime, pluralize } from "../../../format"
import { useQuery } from "../../../live"
import type { PackageNodeStatus, PackageDetails } from "../../../packages/api"
import {
  renderInlineCode,
  CopyButton,
  Dialog,
  Empty,
  Fact,
  Collapsible,
  More,
  ProblemNote,
} from "../../../components/basics"
import { CheckField } from "../../../components/fields/SimpleFields"
import { Form } from "../../../components/Form"
import { go, href, useRoute } from "../../../route"
import { IfPermitted, nameOf, usePermission, useSession } from "../../../session"
import { PackageReference } from "./PackageReference"

const STATUS_CLASSES = { lacking: "failed", unpacking: "running", ready: "completed", down: "cancelled" }

export function InstallStatusBadge({ nodes }: { nodes: PackageNodeStatus[] }) {
  const countInState = (state: string) => nodes.filter((one) => one.state === state).length
  const [, look = "cancelled"] = Object.entries(STATUS_CLASSES).find(([state]) => countInState(state)) ?? []
  return (
    <span className={`status is-${look}`}>
      <i aria-hidden="true" />
      on {countInState("ready")} of {nodes.length}
    </span>
  )
}

export function PackagePage({ name }: { name: string }) {
  const requestedVersion = useRoute().query.get("version")
  const { data, error } = useQuery<PackageDetails>(
    apiPath("packages", requestedVersion ? `${name}==${requestedVersion}` : name),
    {
      gap_ms: 1000,
    },
  )
  const seesAll = usePermission("cluster:admin")
  const [isRemoving, setRemoving] = useState(false)
  const [connecting, setConnecting] = useState<string>()
  if (error?.status === 404)
    return (
      <Empty title={`There is no package ${name} ${requestedVersion ?? ""}`}>
        <a href={href(["integrations"])}>All packages</a>
      </Empty>
    )
  if (!data) return <ProblemNote problem={error} />
  const { version, described, wheels } = data
  return (
    <div className="page sheet">
      <header className="top">
        <div>
          <a className="crumb" href={href(["integrations"])}>
            Packages
          </a>
          <h1>{data.name}</h1>
        </div>
        <IfPermitted may="cluster:admin">
          <button className="quiet" aria-label="Remove this version" onClick={() => setRemoving(true)}>
            <Trash2 size={14} aria-hidden="true" />
          </button>
        </IfPermitted>
      </header>
      {data.summary && <p>{data.summary}</p>}
      <ProblemNote problem={error} />
      <dl className="facts">
        <Fact name="Version">
          {data.versions.map((one) =>
            one === version ? (
              <b key={one} className="strong" aria-current="true">
                {one}
              </b>
            ) : (
              <a key={one} href={href(["integrations", data.name], { version: one })}>
                {one}
              </a>
            ),
          )}
        </Fact>
        <Fact name="Added">
          {formatTime(data.added_at)} {data.added_by && `by ${nameOf(data.added_by)}`}
        </Fact>
        <Fact name="Size">{bytes(data.bytes)}</Fact>
      </dl>
      <div className="cards">
        <section className="card" aria-label="Nodes">
          <h2>Nodes</h2>
          <ul className="tested">
            {data.nodes.map(({ node, state, reason }) => (
              <li key={node}>
                <span className={`status is-${STATUS_CLASSES[state]}`}>
                  <i aria-hidden="true" />
                  {state}
                </span>{" "}
                {node}
                {state === "lacking" && <>: {renderInlineCode(reason)}</>}
              </li>
            ))}
          </ul>
        </section>
        <section className="card" aria-label="Needed by">
          <h2>Needed by</h2>
          {data.needed_total ? (
            <Dependents of={data} />
          ) : (
            <p className="hint">{seesAll ? "Nothing needs" : "None of your workflows needs"} this version.</p>
          )}
        </section>
      </div>
      <PackageReference
        title="Types of connections"
        all={described.connections}
        action={(type) => (
          <IfPermitted may="workflows:write">
            <button onClick={() => setConnecting(type)}>New connection…</button>
          </IfPermitted>
        )}
      />
      <PackageReference title="Steps" all={described.steps} />
      <PackageReference
        title="Triggers"
        all={described.triggers}
        action={(trigger) => (
          <IfPermitted may="workflows:write">
            <a className="button" href={href(["triggers"], { new: "1", trigger })}>
              New schedule
            </a>
          </IfPermitted>
        )}
      />
      <Collapsible title={pluralize(wheels.length, "wheel")}>
        <ul>
          {wheels.map(({ file, sha256, bytes: size, license }) => (
            <li key={file} className="line">
              <code>{file}</code>
              <small>{[bytes(size), license].filter(Boolean).join(", ")}</small>
              <CopyButton text={sha256} label={`Copy the SHA-256 of ${file}`} />
            </li>
          ))}
        </ul>
      </Collapsible>
      {connecting && (
        <ConnectionDialog
          type={connecting}
          onClose={(saved) => (saved ? go(["connections", saved.name]) : setConnecting(undefined))}
        />
      )}
      {isRemoving && <RemoveDialog of={data} onClose={() => setRemoving(false)} />}
    </div>
  )
}

function RemoveDialog({ of, onClose }: { of: PackageDetails; onClose: () => void }) {
  const [dropsVersions, setDropsVersions] = useState(false)
  const path = apiPath("packages", of.pin) + (dropsVersions ? "?drop_versions=1" : "")
  return (
    <Dialog title={`Remove ${of.name} ${of.version}`} onClose={onClose}>
      <Form work={() => send("DELETE", path).then(() => "Removed")} onDone={() => go(["integrations"])}>
        <p>
          {of.needed_total
            ? "It stays while these need it. Remove them, or give them another version:"
            : "Its wheels leave the cluster, for all tenants. Other versions stay."}
        </p>
        <Dependents of={of} />
        {of.needed_by.some(({ kind }) => kind === "workflow") && (
          <CheckField
            label="Delete old versions of workflows with it, for good"
            value={dropsVersions}
            onChange={setDropsVersions}
          />
        )}
        <footer>
          <button className="danger" disabled={of.needed_total > 0 && !dropsVersions}>
            Remove it
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}

const LINKABLE_KINDS = ["workflow", "execution", "schedule", "connection"]

function Dependents({ of: { needed_by, needed_total } }: { of: PackageDetails }) {
  const { who } = useSession()
  return (
    <div>
      {needed_by.map(({ tenant, kind, name }) => {
        const [id, version] = name.split("@")
        const isOwn = tenant === who.tenant
        return (
          <div key={`${tenant} ${kind} ${name}`} className="line">
            {isOwn && LINKABLE_KINDS.includes(kind) ? (
              <a href={href([`${kind}s`, id], { version })}>{name}</a>
            ) : (
              name
            )}{" "}
            <small>{isOwn ? kind : `${kind} of the tenant ${tenant}`}</small>
          </div>
        )
      })}
      <More left={needed_total - needed_by.length} of="use" />
    </div>
  )
}
