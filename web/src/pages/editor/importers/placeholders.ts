/** Finds the placeholder steps of an import: steps that always fail, in place of a construct that was not converted. */

import type { Definition } from "../../../api"
import type { ValidationIssue } from "../../../components/useValidation"
import type { Construct, ImportResult } from "./foreignFormats"

export const placeholdersOf = (definition: Definition | undefined) =>
  (definition?.nodes ?? []).filter(({ type, data }) => type === "fail" && data?.code === "not_carried_over")

export const placeholderWarnings = (definition: Definition): ValidationIssue[] =>
  placeholdersOf(definition).map(({ id }) => ({
    step: id,
    field: "",
    path: "",
    message: "is a placeholder, which always fails. Change its type, or delete it.",
  }))

const placeholdersIn = (workflows: ImportResult["workflows"], { workflow }: Construct) =>
  placeholdersOf(workflow ? workflows[workflow] : Object.values(workflows)[0])

/** Record the messages of each construct's placeholders. They identify a placeholder even after it is renamed. */
export const withPlaceholderMessages = ({ constructs, workflows }: ImportResult): Construct[] =>
  constructs.map((construct) => {
    const own = placeholdersIn(workflows, construct).filter(({ id }) => construct.steps?.includes(id))
    return own.length
      ? { ...construct, placeholders: own.map(({ data }) => String(data!.message)) }
      : construct
  })

/** Return whether a construct had placeholders, and the user has replaced or deleted all of them. */
export const isResolved = (construct: Construct, workflows: ImportResult["workflows"]) =>
  !!construct.placeholders &&
  !placeholdersIn(workflows, construct).some(
    ({ id, data }) =>
      construct.steps?.includes(id) || construct.placeholders!.includes(String(data!.message)),
  )
