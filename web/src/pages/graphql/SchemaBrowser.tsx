/** Browses the GraphQL schema. Lists either search results or the fields of one type. */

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
import { pluralize } from "../../format"
import { renderInlineCode, Empty, Collapsible, More } from "../../components/basics"
import { type DocumentDraft, draftFor, entriesOf, type SchemaEntry, rootsOf, searchSchema } from "./fields"

const RESULTS_MAX = 60

/** A type and, optionally, the field to highlight in it. */
export interface SchemaLocation {
  type: string
  field?: string
}

interface SchemaBrowserProps {
  schema: GraphQLSchema
  /** The location that was last looked up from the editor. */
  requestedLocation: SchemaLocation | undefined
  onDraft: (draft: DocumentDraft) => void
}

export const SchemaBrowser = memo(({ schema, requestedLocation, onDraft }: SchemaBrowserProps) => {
  const roots = useMemo(() => rootsOf(schema), [schema])
  const [searchText, setSearchText] = useState("")
  const [root, setRoot] = useState([...roots.keys()][0])
  const [trail, setTrail] = useState<SchemaLocation[]>([])
  const list = useRef<HTMLDivElement>(null)
  const topic = trail.at(-1)
  const isSearch = !topic && !!searchText.trim()
  const type = isSearch ? undefined : schema.getType(topic?.type ?? root)
  const entries = useMemo(
    () => (type ? entriesOf(type) : searchSchema(schema, searchText)),
    [schema, type, searchText],
  )

  useEffect(() => requestedLocation && setTrail([requestedLocation]), [requestedLocation])
  useEffect(() => {
    const highlighted = list.current?.querySelector<HTMLElement>("[aria-current]")
    const covered = list.current?.querySelector("header")?.offsetHeight ?? 0
    list.current?.scrollTo({ top: highlighted ? highlighted.offsetTop - covered : 0 })
  }, [topic, root, searchText])

  const navigate = (next: SchemaLocation[]) => {
    setTrail(next)
    list.current?.focus({ preventScroll: true }) // the focused button is about to be removed
  }
  const typeLink = (shown: GraphQLType) => {
    const named = getNamedType(shown)
    if (isSpecifiedScalarType(named)) return <em>{String(shown)}</em>
    return (
      <button className="link" onClick={() => navigate([...trail, { type: named.name }])}>
        {String(shown)}
      </button>
    )
  }
  const renderEntry = (entry: SchemaEntry) => {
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
              aria-label={`Generate ${kind} for ${name}`}
              onClick={() => onDraft(draftFor(kind, entry))}
            >
              Generate {kind}
            </button>
          )}
        </div>
        {entry.deprecationReason && (
          <p className="wait">Deprecated: {renderInlineCode(entry.deprecationReason)}</p>
        )}
        <p className="hint">{renderInlineCode(entry.description)}</p>
        {args.length > 0 && (
          <Collapsible
            key={topic?.field}
            title={pluralize(args.length, "argument")}
            open={name === topic?.field}
          >
            <ul>
              {args.map((one) => (
                <li key={one.name}>
                  <code>
                    {one.name}: {typeLink(one.type)}
                    {defaultOf(one)}
                  </code>{" "}
                  <span className="hint">{renderInlineCode(one.description ?? "")}</span>
                </li>
              ))}
            </ul>
          </Collapsible>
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
          placeholder="Search fields"
          aria-label="Search fields"
          value={searchText}
          onChange={({ target }) => {
            setSearchText(target.value)
            setTrail([])
          }}
        />
        <div className="chips" role="group" aria-label="Root types">
          {[...roots.keys()].map((name) => (
            <button
              key={name}
              aria-pressed={name === type?.name}
              onClick={() => {
                setRoot(name)
                setSearchText("")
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
              <button className="icon quiet" aria-label="Back" onClick={() => navigate(trail.slice(0, -1))}>
                <ArrowLeft size={14} />
              </button>
              <h2>{type.name}</h2>
            </div>
            <p className="hint">{renderInlineCode(type.description ?? "")}</p>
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
        <ul>{(isSearch ? entries.slice(0, RESULTS_MAX) : entries).map(renderEntry)}</ul>
        {isSearch && <More left={entries.length - RESULTS_MAX} of="field" />}
        {isSearch && !entries.length && (
          <Empty title="No matching fields">
            <button onClick={() => setSearchText("")}>Clear search</button>
          </Empty>
        )}
      </div>
    </>
  )
})

function defaultOf({ defaultValue, type }: GraphQLArgument): string {
  if (defaultValue === undefined || defaultValue === null) return ""
  try {
    return ` = ${print(astFromValue(defaultValue, type)!)}`
  } catch {
    return ` = ${JSON.stringify(defaultValue)}` // an object that is a scalar's default cannot be printed as GraphQL
  }
}
