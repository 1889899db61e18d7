// A stream's or consumer's configuration as the Kubernetes resource that declares it.

/** The reserved keys that a resource may set. The others are the server's, the operator's, or repeat a field. */
const OPTIONS = ['intended-problems', 'direct-gets', 'accepted-loss'].map((name) => `myelin.dev/${name}`);

/** @param {{metadata?: Record<string, string>}} config */
export const ownMetadata = ({ metadata = {} }) =>
  Object.fromEntries(
    Object.entries(metadata).filter(([key]) => OPTIONS.includes(key) || !/^(_nats\.|myelin\.dev\/)/.test(key)),
  );
