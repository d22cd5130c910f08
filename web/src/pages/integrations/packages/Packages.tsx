/** Lists the cluster's packages with their steps, triggers and installation status. */

import { Plus } from "lucide-react"
import { useState } from "react"
import { pluralize } from "../../../format"
import { type Package, usePackages } from "../../../packages/api"
import { renderInlineCode, Empty, ProblemNote } from "../../../components/basics"
import { Count, Table } from "../../../components/Table"
import { go, href, updateQueryParams, useRoute } from "../../../route"
import { IfPermitted } from "../../../session"
import { AddPackageDialog } from "./AddPackageDialog"
import { InstallStatusBadge, PackagePage } from "./PackagePage"
import "./page.css"

export default ({ id }: { id?: string }) => (id ? <PackagePage key={id} name={id} /> : <Packages />)

const idOf = ({ pin }: Package) => pin
const queryOf = ({ newest, version }: Package) => (newest ? {} : { version })

function Packages() {
  const text = useRoute().query.get("text") ?? ""
  const { packages, error } = usePackages()
  const [isAdding, setAdding] = useState(false)
  const rows = (packages ?? []).filter(({ name, summary, steps, triggers }) =>
    `${name} ${summary} ${steps} ${triggers}`.toLowerCase().includes(text.trim().toLowerCase()),
  )
  return (
    <div className="page fixed">
      <header className="top">
        <h1>Packages</h1>
        <IfPermitted may="cluster:admin">
          <button className="primary" onClick={() => setAdding(true)}>
            <Plus size={14} aria-hidden="true" /> Add…
          </button>
        </IfPermitted>
      </header>
      <div className="filters">
        <input
          type="search"
          data-filter=""
          placeholder="Package, step or trigger"
          aria-label="Find by package, step or trigger"
          value={text}
          onChange={({ target }) => updateQueryParams({ text: target.value })}
        />
      </div>
      <ProblemNote problem={error} />
      {packages && !rows.length ? (
        <Empty title={text ? "No package fits" : "No packages yet"}>
          {text ? (
            <a href={href(["integrations"])}>Show all packages</a>
          ) : (
            <>
              <p>A package brings the steps and triggers for a database, a queue, files or mail.</p>
              <p>
                {renderInlineCode(
                  "An admin of the cluster adds one; `thaiyyal-node integrations create acme` begins your own.",
                )}
              </p>
            </>
          )}
        </Empty>
      ) : (
        <Table
          label="Packages"
          className="packages"
          rows={rows}
          id={idOf}
          onOpen={(row) => go(["integrations", row.name], queryOf(row))}
          head={["Package", "Version", "For", "Has", "Nodes"].map((title) => (
            <span key={title} role="columnheader">
              {title}
            </span>
          ))}
          cells={(row) => (
            <>
              <span role="gridcell">
                <a
                  className={row.newest ? "strong" : "quiet"}
                  href={href(["integrations", row.name], queryOf(row))}
                >
                  {row.name}
                </a>
              </span>
              <span role="gridcell" className="figure">
                {row.version}
              </span>
              <span role="gridcell" title={row.summary}>
                {row.summary}
              </span>
              <span role="gridcell">
                {pluralize(row.steps.length, "step")}
                {row.triggers.length > 0 && `, ${pluralize(row.triggers.length, "trigger")}`}
              </span>
              <span role="gridcell">
                <InstallStatusBadge nodes={row.nodes} />
              </span>
            </>
          )}
        />
      )}
      <Count of="package" rows={new Set(rows.map(({ name }) => name)).size} hasMore={false} first="first" />
      {isAdding && <AddPackageDialog onClose={() => setAdding(false)} />}
    </div>
  )
}
