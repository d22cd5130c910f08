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

/** Return the IDs that do not resemble their displayed name, where that name contains the text. */
export const renamedOperationsWith = (text: string) =>
  Object.keys(NAMES).filter((id) => NAMES[id].toLowerCase().includes(text.toLowerCase()))
