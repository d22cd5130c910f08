/** Converts between API operation IDs, which the audit log stores, and the names that the console shows. */

/** The operations whose IDs use older terms. */
const NAMES: Record<string, string> = {
  agree: "approve change request",
  answerReview: "submit access review",
  askHook: "verify webhook URL",
  beginTriggerElsewhere: "reset trigger position",
  deleteClass: "delete data class",
  deleteGoal: "delete SLO",
  deleteMarks: "delete data classification",
  exportPerson: "export data subject",
  goOnWithRelease: "resume release",
  holdCall: "create change request",
  holdRelease: "pause release",
  judgeRelease: "analyze canary",
  judgeSuggestions: "evaluate suggestions",
  putClass: "put data class",
  putClusterRules: "put cluster policies",
  putGoal: "put SLO",
  putHold: "put legal hold",
  putMarks: "put data classification",
  putRules: "put policies",
  refuseDecision: "reject change request",
  releaseHold: "release legal hold",
  replaceHookAddress: "replace webhook URL",
  resealExecutions: "re-encrypt executions",
  sendByLink: "use signed link",
  sendToHook: "deliver to webhook",
  startTrial: "start test run",
  urgentDecision: "run change request as urgent",
  voidDecision: "void change request",
  withdrawDecision: "withdraw change request",
}

/** Convert an operation ID to words: `startExecution` becomes "start execution". */
export const describeOperation = (operation: string) =>
  Object.hasOwn(NAMES, operation)
    ? NAMES[operation]
    : operation.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`)

/** Convert a displayed name to its operation ID. An ID is returned unchanged. */
export const operationOf = (name: string) =>
  Object.keys(NAMES).find((id) => NAMES[id].toLowerCase() === name.toLowerCase()) ??
  name.replace(/ +(.)/g, (_, letter: string) => letter.toUpperCase())
