/** The page of one template: its graph, samples, README and requirements, and a button to create a workflow. */

import { WandSparkles } from "lucide-react"
import { type ReactNode, useMemo, useState } from "react"
import { useQuery } from "../../live"
import { Empty, Fact, ProblemNote } from "../../components/basics"
import { appearanceOf } from "../../packages/integrations"
import { href } from "../../route"
import { usePermission } from "../../session"
import {
  type TemplateRef,
  templateHref,
  type Template,
  templateApiPath,
  describeTrigger,
} from "../../templates/types"
import { Readiness, Signer } from "./TemplateCard"
import { Readme } from "./Readme"
import { SampleRun } from "./SampleRun"
import { Wizard } from "./Wizard"

export function TemplatePage(reference: TemplateRef) {
  const { data: template, error } = useQuery<Template>(templateApiPath(reference), { gap_ms: 5000 })
  const stableTemplate = useMemo(() => template, [template?.hash]) // so the graph is laid out only once
  const mayWrite = usePermission("workflows:write")
  const [isUsing, setUsing] = useState(false)
  if (!template || !stableTemplate)
    return error?.status === 404 ? (
      <Empty title={`Template ${reference.name} not found`}>
        <a className="button" href={href(["templates"])}>
          Show all templates
        </a>
      </Empty>
    ) : (
      <ProblemNote problem={error} />
    )
  const { title, version, withdrawn } = template
  return (
    <div className="page fixed execution template">
      <header className="top">
        <div>
          <a className="crumb" href={href(["templates"])}>
            Templates
          </a>
          <h1>{title}</h1>
          {version && <span className="tag">version {version}</span>}
        </div>
        <div className="actions">
          <Readiness of={template} />
          {!mayWrite ? (
            <em>You need the author role to use templates.</em>
          ) : (
            <button className="primary" disabled={!!withdrawn} onClick={() => setUsing(true)}>
              <WandSparkles size={14} aria-hidden="true" /> Use template
            </button>
          )}
        </div>
      </header>
      {withdrawn && (
        <p className="note bad">
          <strong>This template was withdrawn:</strong> {withdrawn}
        </p>
      )}
      <div className="split">
        <SampleRun key={stableTemplate.hash} template={stableTemplate} />
        <aside className="panel beside" aria-label="About this template" tabIndex={0}>
          <h2>About</h2>
          <Readme text={template.readme || template.description} title={title} />
          <Facts template={template} />
        </aside>
      </div>
      {isUsing && <Wizard template={template} onClose={() => setUsing(false)} />}
    </div>
  )
}

function Facts({ template }: { template: Template }) {
  const { catalogue, needs, missing, schedule, signer, licence, tags } = template
  const tagsOf = (kind: string, names: string[], labelOf = (name: string) => name) =>
    [...new Set(names)].map((name) => (
      <span key={name} className="tag">
        {labelOf(name)}
        {missing.some((one) => one.kind === kind && one.name === name) && (
          <span className="wait">· missing</span>
        )}
      </span>
    ))
  const linksOf = (names: string[], to: (name: string) => string) =>
    names.map((name) => (
      <a key={name} className="tag" href={to(name)}>
        {name}
      </a>
    ))
  const types = [
    ...needs.connections.map(({ type, name }) => type || name),
    ...needs.clients.map(() => "http"),
  ]
  const facts: [string, ReactNode[]][] = [
    ["Connections", tagsOf("connection", types)],
    ["Integrations", tagsOf("package", needs.packages, (name) => appearanceOf(name).title)],
    ["Python steps", tagsOf("python", needs.python)],
    ["Secrets", tagsOf("secret", needs.secrets)],
    ["Sub-workflows", linksOf(needs.workflows, (name) => templateHref({ catalogue, name }))],
    ["Trigger", schedule ? [<code key="when">{describeTrigger(schedule)}</code>] : []],
    ["Tags", linksOf(tags, (tag) => href(["templates"], { tag }))],
    ["Licence", licence ? [licence] : []],
  ]
  return (
    <dl className="facts">
      {facts.map(
        ([name, parts]) =>
          parts.length > 0 && (
            <Fact key={name} name={name}>
              {parts}
            </Fact>
          ),
      )}
      <Fact name="Catalogue">
        <Signer of={template} />
        {signer && <small className="mono">{signer.fingerprint}</small>}
      </Fact>
    </dl>
  )
}
