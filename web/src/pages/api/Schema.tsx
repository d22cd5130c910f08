/** Which fields there are: those that a search finds, or those of one type. */

import { ArrowLeft } from "lucide-react"
import {
  astFromValue,
  getNamedType,
  type GraphQLArgument,
  type GraphQLSchema,
  type GraphQLType,
  isAbstractType,
  isSpecifiedScalarType,
  print,
} from "graphql"
import { memo, useEffect, useMemo, useRef, useState } from "react"
import { several } from "../../format"
import { coded, Empty, Fold, More } from "../../parts/basics"
import { type Draft, draftFor, entriesOf, type Entry, rootsOf, search } from "./fields"

const FOUND_MAX = 60

/** A type, and the field of it that is meant. */
export interface Topic {
  type: string
  field?: string
}

interface SchemaProps {
  schema: GraphQLSchema
  /** What the editor has last asked about. */
  asked: Topic | undefined
  onDraft: (draft: Draft) => void
}

export const Schema = memo(({ schema, asked, onDraft }: SchemaProps) => {
  const roots = useMemo(() => rootsOf(schema), [schema])
  const [sought, setSought] = useState("")
  const [root, setRoot] = useState([...roots.keys()][0])
  const [trail, setTrail] = useState<Topic[]>([])
  const list = useRef<HTMLDivElement>(null)
  const topic = trail.at(-1)
  const isSearch = !topic && !!sought.trim()
  const type = isSearch ? undefined : schema.getType(topic?.type ?? root)
  const entries = useMemo(() => (type ? entriesOf(type) : search(schema, sought)), [schema, type, sought])

  useEffect(() => asked && setTrail([asked]), [asked])
  useEffect(() => {
    const meant = list.current?.querySelector<HTMLElement>("[aria-current]")
    const covered = list.current?.querySelector("header")?.offsetHeight ?? 0
    list.current?.scrollTo({ top: meant ? meant.offsetTop - covered : 0 })
  }, [topic, root, sought])

  const lead = (next: Topic[]) => {
    setTrail(next)
    list.current?.focus({ preventScroll: true }) // the button that had it goes
  }
  const typeLink = (shown: GraphQLType) => {
    const named = getNamedType(shown)
    if (isSpecifiedScalarType(named)) return <em>{String(shown)}</em>
    return (
      <button className="link" onClick={() => lead([...trail, { type: named.name }])}>
        {String(shown)}
      </button>
    )
  }
  const line = (entry: Entry) => {
    const { owner, name, args } = entry
    const kind = roots.get(owner)
    return (
      <li key={`${owner}.${name}`} aria-current={name === topic?.field || undefined}>
        <div className="head">
          <code>
            {isSearch && <em>{owner}.</em>}
            <b>{name}</b>
            {entry.type && <>: {typeLink(entry.type)}</>}
          </code>
          {kind && (
            <button
              className="link"
              aria-label={`Write a ${kind} of ${name}`}
              onClick={() => onDraft(draftFor(kind, entry))}
            >
              Write a {kind}
            </button>
          )}
        </div>
        {entry.deprecationReason && <p className="wait">Deprecated: {coded(entry.deprecationReason)}</p>}
        <p className="hint">{coded(entry.description)}</p>
        {args.length > 0 && (
          <Fold key={topic?.field} title={several(args.length, "argument")} open={name === topic?.field}>
            <ul>
              {args.map((one) => (
                <li key={one.name}>
                  <code>
                    {one.name}: {typeLink(one.type)}
                    {defaultOf(one)}
                  </code>{" "}
                  <span className="hint">{coded(one.description ?? "")}</span>
                </li>
              ))}
            </ul>
          </Fold>
        )}
      </li>
    )
  }

  return (
    <>
      <div className="filters">
        <input
          type="search"
          data-filter=""
          placeholder="Find a field"
          aria-label="Find a field"
          value={sought}
          onChange={({ target }) => {
            setSought(target.value)
            setTrail([])
          }}
        />
        <div className="chips" role="group" aria-label="Where a document begins">
          {[...roots.keys()].map((name) => (
            <button
              key={name}
              aria-pressed={name === type?.name}
              onClick={() => {
                setRoot(name)
                setSought("")
                setTrail([])
              }}
            >
              {name}
            </button>
          ))}
        </div>
      </div>
      <div ref={list} className="entries" role="region" aria-label="Fields" tabIndex={0}>
        {topic && type && (
          <header>
            <div className="line">
              <button className="icon quiet" aria-label="Back" onClick={() => lead(trail.slice(0, -1))}>
                <ArrowLeft size={14} />
              </button>
              <h2>{type.name}</h2>
            </div>
            <p className="hint">{coded(type.description ?? "")}</p>
            {isAbstractType(type) && (
              <p className="line">
                One of
                {schema.getPossibleTypes(type).map((one) => (
                  <code key={one.name}>{typeLink(one)}</code>
                ))}
              </p>
            )}
          </header>
        )}
        <ul>{(isSearch ? entries.slice(0, FOUND_MAX) : entries).map(line)}</ul>
        {isSearch && <More left={entries.length - FOUND_MAX} of="field" />}
        {isSearch && !entries.length && <Empty title="No field has these words" />}
      </div>
    </>
  )
})

function defaultOf({ defaultValue, type }: GraphQLArgument): string {
  if (defaultValue === undefined || defaultValue === null) return ""
  try {
    return ` = ${print(astFromValue(defaultValue, type)!)}`
  } catch {
    return ` = ${JSON.stringify(defaultValue)}` // an object for a scalar has no form of its own
  }
}
